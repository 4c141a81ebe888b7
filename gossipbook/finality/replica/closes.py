"""Closes: reads from the sealed history whether a round of a market has ended.

A market's hours change with its revisions, so a close can come and go between two looks at it. The
close of a revision counts in one of two cases::

    it is the latest revision     every later seal dates its entries after that close
    another has moved it          it had passed by then, and no late order can still trade with the
                                  orders of its round

Overtime is no close: a revision that postpones or clears a close before that is final continues the
round, unless it also sets the opening to that close or later.

A halt is a close that has always passed; its round ends with its seal. Checkpoints do not record
when a revision took effect. So after a state sync, only the closes count that had passed at the
last look. A patient market has no close but its halt.

One market of a family follows the family's revisions. A slot ends at its own close at the latest.
"""

from typing import NamedTuple

from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.genesis import HALTED, ms_at
from gossipbook.log.seal import MAX_BACKDATING_MS


def is_halted_for_good(symbol: str, replica: SealedReplica) -> bool:
    """Return whether a patient market's halt is sealed. No later seal can change its trades, so
    even a peer that is offline has them all.
    """
    return replica.genesis.lists(symbol) and replica.genesis.market(symbol)._is_halted_for_good


class _End(NamedTuple):
    """The end of a round. The two bounds differ only if the watch has not seen a halt's time."""

    earliest_ms: int
    latest_ms: int


class CloseWatch:
    """Follows one market from its present revision on, until a close."""

    def __init__(self, replica: SealedReplica, symbol: str) -> None:
        self._replica = replica
        self._symbol = symbol
        self._next_revision = len(replica.genesis.revisions)
        self._sealed_ms = replica.sealed.time_ms  # at the last look
        self._opens_ms = self._closes_ms = 0
        if replica.genesis._knows(symbol):
            market = replica.genesis.market(symbol)
            self._opens_ms, self._closes_ms = market.opens_ms, market._deadline_ms
        self._end = _End(self._closes_ms, self._closes_ms)  # of the latest revision's round
        if self._closes_ms == ms_at(HALTED):  # at the latest seal, or some time before it
            self._end = _End(self._closes_ms, max(self._closes_ms, self._sealed_ms))
        self._past_ends: list[_End] = []

    def has_closed(self) -> bool:
        """Return whether a round has ended, and all of its trades are final and applied."""
        if self._replica.has_work_before_tail:
            return False
        self._follow_revisions()
        # A late order is matched at its own time, but not before this one.
        earliest_ms = self._replica.sealed.not_before_ms
        if 0 < self._closes_ms <= earliest_ms:
            return True
        return any(end.latest_ms <= max(earliest_ms, self._opens_ms) for end in self._past_ends)

    @property
    def awaited_ms(self) -> int:
        """The time that the seals must pass, as of the last look; 0 if no close is known."""
        return self._past_ends[0].latest_ms if self._past_ends else self._closes_ms

    def skip_ends_before(self, time_ms: int) -> None:
        """Disregard the rounds that may have ended before this time, and were reopened."""
        self._follow_revisions()
        self._past_ends = [end for end in self._past_ends if end.earliest_ms >= time_ms]

    def _follow_revisions(self) -> None:
        revisions, sealed = self._replica.genesis.revisions, self._replica.sealed
        for number in range(self._next_revision, len(revisions)):
            if (revision := revisions[number]._market_for(self._symbol)) is None:
                continue
            self._opens_ms = revision.opens_ms
            if revision._deadline_ms != self._closes_ms:
                self._move_close(
                    revision._deadline_ms,
                    earliest_ms=sealed.revised_ms.get(number, self._sealed_ms),
                    latest_ms=sealed.revised_ms.get(number, sealed.time_ms),
                )
        self._next_revision, self._sealed_ms = len(revisions), sealed.time_ms

    def _move_close(self, closes_ms: int, *, earliest_ms: int, latest_ms: int) -> None:
        """Follow a revision that has moved the close, at some time between these two."""
        if self._ends_round(closes_ms, moved_ms=earliest_ms):
            self._past_ends.append(self._end)
        self._closes_ms = closes_ms
        self._end = _End(max(closes_ms, earliest_ms), max(closes_ms, latest_ms))

    def _ends_round(self, closes_ms: int, *, moved_ms: int) -> bool:
        """Return whether the present close counts, although it moves to ``closes_ms``."""
        if self._closes_ms == ms_at(HALTED):  # even before the first seal
            return True
        is_later = closes_ms == 0 or closes_ms > self._closes_ms
        may_be_overtime = is_later and self._opens_ms < self._closes_ms
        passed_ms = moved_ms - MAX_BACKDATING_MS if may_be_overtime else moved_ms
        return 0 < self._closes_ms <= passed_ms


def halted_orders_expire_ms(replica: SealedReplica) -> int | None:
    """Return the latest time at which a closed market awaits an expiry that is not final yet."""
    final_ms = replica.sealed.not_before_ms
    closed = [market for market in replica.genesis.markets if 0 < market._deadline_ms <= final_ms]
    expiries = [replica.market(market.symbol).engine.next_expiry(final_ms) for market in closed]
    return max(filter(None, expiries), default=None)


def is_all_patient(replica: SealedReplica) -> bool:
    """Return whether the network has a patient market, and every other one has closed."""
    markets, final_ms = replica.genesis.markets, replica.sealed.not_before_ms
    others = [market for market in markets if not market.patient]
    has_patient = len(others) < len(markets)
    return has_patient and all(0 < market.closes_ms <= final_ms for market in others)
