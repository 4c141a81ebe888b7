"""Closes: reads from the sealed history whether a round of a market has ended.

A market's hours change with its revisions, so a close can come and go between two looks at it. The
close of a revision counts in one of two cases::

    it is the latest revision     every later seal dates its entries after that close
    another has replaced it       that close had passed, and the other revision has moved it

A halt is a close that has always passed. Checkpoints do not record when a revision took effect. So
after a state sync, only the closes count that had passed at the last look.
"""

from gossipbook.genesis import Market
from gossipbook.replica.replica import Replica


class CloseWatch:
    """Follows one market from its present revision on, until a close."""

    def __init__(self, replica: Replica, symbol: str) -> None:
        self._replica = replica
        self._symbol = symbol
        self._next_revision = len(replica.genesis.revisions)
        self._sealed_ms = replica.sealed.time_ms  # at the last look
        self._has_closed = False
        self.closes_ms = 0
        """The close of the latest revision at the last look; 0 if there is none."""
        if replica.genesis.lists(symbol):
            self.closes_ms = replica.genesis.market(symbol).closes_ms

    def has_closed(self) -> bool:
        """Return whether a round has ended, and all of its trades are final and applied."""
        replica, sealed = self._replica, self._replica.sealed
        if replica.has_work_before_tail:
            return False
        revisions = replica.genesis.revisions
        for number in range(self._next_revision, len(revisions)):
            if revisions[number].symbol == self._symbol:
                self._follow(revisions[number], sealed.revised_ms.get(number, self._sealed_ms))
        self._next_revision, self._sealed_ms = len(revisions), sealed.time_ms
        return self._has_closed or 0 < self.closes_ms <= sealed.not_before_ms

    def _follow(self, revision: Market, revised_ms: int) -> None:
        if revision.closes_ms != self.closes_ms and 0 < self.closes_ms <= revised_ms:
            self._has_closed = True
        self.closes_ms = revision.closes_ms
