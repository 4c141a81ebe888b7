"""The sealed part of history, and what follows from it.

After so many commands there is a checkpoint, and also after each seal that changes the witnesses,
revises a market, or passes funds on to a replacement key. All this follows from what is sealed, so
all peers make it after the same seal.
"""

from collections.abc import Callable, Iterable, Sequence

from gossipbook.errors import RemoteError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.fork import ForkProof
from gossipbook.log.seal import MAX_BACKDATING_MS, Seal
from gossipbook.replica.calls import Call
from gossipbook.replica.checkpoint import CarriedLog, CarriedState
from gossipbook.replica.extension import Extension
from gossipbook.replica.legacy_listing import LegacyListings
from gossipbook.replica.market_table import MarketTable
from gossipbook.replica.membership import Membership, approvals_in


class Stretch:
    """The seals since the latest checkpoint, until it is time for the next.

    To make one costs as much as there are orders in the books, so the next one comes after as many
    commands at least.
    """

    def __init__(self, every: int, resting: int = 0) -> None:
        self._limit = max(every, resting)
        self.length = 0
        """Its commands so far. A seal, and an entry without commands, each count as one."""

    def add(self, command_counts: Iterable[int]) -> bool:
        """Another seal covers entries with so many commands. Whether the stretch is over."""
        self.length += 1 + sum(max(1, count) for count in command_counts)
        return self.length >= self._limit


class SealedHistory:
    """The latest seal, and who decides on the next. It goes on from a checkpoint."""

    def __init__(
        self, genesis: Genesis, number: int, state: CarriedState, extension: Extension | None = None
    ) -> None:
        self.number = number
        self.id = state.seal_id
        self.time_ms = state.time_ms
        self.deciders: tuple[PeerId, ...] = ()
        """Who decided on the latest seal."""
        self.checkpoint_is_due = False
        """Whether ``decide_on_checkpoint`` has to be called before the next seal."""
        self._is_checkpoint_certain = False
        self.table = MarketTable(genesis, extension)
        self.listed: tuple[Market, ...] = ()
        """The markets with which witnesses that run 0.3 have ended the network, if they have."""
        self._genesis = genesis.origin
        self._take_membership(state.membership)

    @property
    def not_before_ms(self) -> int:
        """The earliest time at which an entry that is sealed from now on counts as given."""
        return max(0, self.time_ms - MAX_BACKDATING_MS) if self._genesis.witnesses else 0

    def _take_membership(self, membership: Membership) -> None:
        members = membership.members
        self.membership = membership
        self.members = None if members is None else frozenset(members)

    def advance(
        self,
        seal: Seal,
        covered: Sequence[Entry],
        *,
        closed: Callable[[PeerId], bool],
        has_estate: Callable[[PeerId], bool],
        command_counts: Iterable[int],
    ) -> list[PeerId]:
        """This seal is the latest. It covers these entries, with so many commands. ``closed`` tells
        whose logs have ended by now. Returns the authors that it removes."""
        self.number, self.id, self.time_ms = seal.number, seal.id, seal.time_ms
        self.deciders = self.membership.witnesses
        membership, removed, replaced = self.membership.after(
            approvals_in(covered), is_closed=closed, has_estate=has_estate
        )
        if membership != self.membership:
            self._take_membership(membership)
        self.checkpoint_is_due = self.table.advance(seal, covered, membership, replaced)
        if self.stretch.add(command_counts) or membership.witnesses != self.deciders:
            self.require_checkpoint()
        if not self.table.is_active:
            self.legacy_listings.add(covered, membership.witnesses)
            self.listed = self.legacy_listings.approved(membership.witnesses, membership.quorum)
        return removed

    def require_checkpoint(self) -> None:
        """Have a checkpoint made after the latest seal."""
        self.checkpoint_is_due = self._is_checkpoint_certain = True

    def decide_on_checkpoint(self, carried: Callable[[int], bytes]) -> bool:
        """Revise the approved markets, and return whether a checkpoint follows the latest seal.

        A revision that a resting order blocks forces none. ``carried(index)`` is a market as that
        seal left it.
        """
        is_revised = self.table.revise(self.membership.quorum, carried)
        self.checkpoint_is_due = is_revised or self._is_checkpoint_certain
        return self.checkpoint_is_due

    def begin_stretch(self, resting: int) -> None:
        """A checkpoint was made in which so many orders rest."""
        self.checkpoint_is_due = self._is_checkpoint_certain = False
        self.stretch = Stretch(self._genesis.checkpoint_every, resting)
        self.legacy_listings = LegacyListings(self._genesis)
        self.table.on_checkpoint()

    def state(
        self,
        before: bytes,
        logs: Iterable[CarriedLog],
        calls: Iterable[Call],
        proofs: Iterable[ForkProof],
    ) -> CarriedState:
        """The state in a checkpoint after the latest seal, but for the markets."""
        return CarriedState(
            self.id,
            self.time_ms,
            before,
            self.membership,
            tuple(logs),
            tuple(calls),
            tuple(proofs),
        )

    def proof_in(self, data: bytes) -> ForkProof | None:
        """The fork proof in a seal; None if it proves nothing about a member."""
        network_id = self._genesis.network_id
        try:
            proof = ForkProof.decode(data, network_id)
            proof.check(network_id)
        except RemoteError:
            return None
        return proof if self.members is None or proof.author in self.members else None
