"""The operators of a test network, who approve each proposed change at every witness."""

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import TypeAlias, TypeVar

from gossipbook.errors import NoFinality, UsageError
from gossipbook.genesis import Genesis
from gossipbook.gossip.protocol import GossipProtocol
from gossipbook.peer_view import PeerView
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.membership import Admit, MemberChange, Remove, Replace

Change: TypeAlias = MemberChange | ListMarket
View = TypeVar("View", bound=PeerView)

POLL_S = 0.1
"""The interval at which a runner asks for the approvals that are due."""


class Approvals:
    """Proposed changes, which take effect one after another, however long witnesses are offline."""

    def __init__(self) -> None:
        self.pending: deque[Change] = deque()
        self._approved_by: list[GossipProtocol] = []  # a restarted witness approves again

    def propose(self, change: Change, genesis: Genesis) -> None:
        """Queue a change. Raises NoFinality if the network has no witnesses to approve it."""
        if not genesis.witnesses:
            raise NoFinality(
                f"cannot {change}: {genesis.name!r} has no witnesses; make some of the peers "
                "witnesses, with witnesses=N"
            )
        self.pending.append(change)

    def due(self, running: Sequence[View]) -> list[tuple[View, Change]]:
        """Return the witnesses that have yet to approve the first pending change, and can now."""
        while self.pending and any(_has_taken_effect(self.pending[0], peer) for peer in running):
            self.pending.popleft()
            self._approved_by.clear()
        if not self.pending:
            return []
        return [
            (peer, self.pending[0])
            for peer in running
            if peer.peer_id in peer.membership.witnesses
            and peer.can_submit
            and peer.running not in self._approved_by
        ]

    def record(self, witness: PeerView, change: Change) -> None:
        """Record that this witness has stored its approval."""
        if self.pending and self.pending[0] == change:
            self._approved_by.append(witness.running)


def _has_taken_effect(change: Change, peer: PeerView) -> bool:
    is_closed = peer.replica.is_closed
    match change:
        case ListMarket():
            with suppress(UsageError):  # it does not fit what this peer knows so far
                return change.applied_to(peer.genesis) in peer.genesis.markets
            return False
        case Admit(key):
            return is_closed(key) or peer.membership.is_made(change, is_closed)
        case Remove(key) | Replace(key, _):
            # A peer that has not yet seen the key admitted finds nothing to end, either.
            has_estate = peer.replica.has_estate
            return is_closed(key) and peer.membership.is_made(change, is_closed, has_estate)
