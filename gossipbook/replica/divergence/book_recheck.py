"""Book rechecks: replays a market's entries in a fresh engine, to detect memory corruption.

A recheck runs in slices, so that a long history does not block the peer.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import Final, NamedTuple, Protocol

from gossipbook.book.digest import MarketDigest
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.outcomes import Totals
from gossipbook.log.clock import hlc_counter
from gossipbook.log.entry import MAX_SEQ, Entry, EntryId
from gossipbook.replica.listed_markets import KeyedCommands
from gossipbook.replica.market import MarketReplica
from gossipbook.util.merkle import MerkleTree

MARKET_COST_US = 100
COMMAND_COST_US = 4
ORDER_COST_US = 15
"""The estimated time that a recheck takes for an empty market, for each command or change to an
order, and for each resting order that it decodes or hashes. The estimates are constants so that
simulations are deterministic.
"""


class Damage(NamedTuple):
    """The first difference between a market's state and a replay of its entries.

    ``side`` and ``price_ticks`` are None if only the history or an account differs; ``price_ticks``
    alone is None if only a cached hash of that side differs. ``ours`` is the Merkle root of the
    live state, and ``right`` that of the replay.
    """

    side: str | None
    price_ticks: int | None
    ours: bytes
    right: bytes


class Recheck(Protocol):
    """A check of one market for memory corruption, which runs in steps."""

    @property
    def market(self) -> MarketReplica: ...

    def step(self, command_count: int) -> bool:
        """Replay about ``command_count`` commands, and return whether the recheck is complete."""

    @property
    def cost_us(self) -> int:
        """The estimated CPU time of a complete recheck, including the comparison of digests."""

    @property
    def has_same_trades(self) -> bool:
        """Whether the replay's trades have the same count, lots and value as the market's."""

    def damage(self) -> Damage | None:
        """Return the first difference from the replayed state, or None."""


class BookRecheck:
    """A ``Recheck`` that replays a prefix of the live engine's entries in a new engine."""

    def __init__(
        self, market: MarketReplica, entries: Sequence[Entry], suspect: MarketDigest
    ) -> None:
        self.market: Final = market
        self.entries: Final = entries
        self._begin, self._past, self._revision = (
            market.begin,
            market.unsealed_past,
            market.revision,
        )
        self.closings: Final[dict[EntryId, KeyedCommands]] = {}
        """The commands that cancel the orders of each author whose log was closed. They are
        recomputed, since the market's own copies may be corrupt.
        """
        self.suspect: Final = suspect
        self._not_before_ms = [market.order.not_before_ms(at) for at in range(len(entries))]
        self._next = 0

    @cached_property
    def engine(self) -> MatchingEngine:
        """The fresh engine that performs the replay."""
        if self._past is not None:
            return self._past.next_engine()
        return MatchingEngine(self._revision.market, begin=self._begin)

    def step(self, command_count: int) -> bool:
        target = self.engine.position + command_count
        while self._next < len(self.entries) and self.engine.position < target:
            entry = self.entries[self._next]
            commands: KeyedCommands
            if entry.seq == MAX_SEQ:
                commands = self.engine.closing(entry.key, self.market.index)
                self.closings[entry.id] = commands
            else:
                commands = self._revision.commands_in(entry.decoded)
            not_before_ms = self._not_before_ms[self._next]
            counter = hlc_counter(entry.effective_hlc)
            for key, command in commands:
                self.engine.apply(key, command, entry.time_ms, not_before_ms, counter)
            self._next += 1
        return self._next == len(self.entries)

    @property
    def cost_us(self) -> int:
        engine = self.engine
        commands = engine.replay_cost_from(engine.first_position)
        orders = engine.first_position + engine.resting_count  # at the start, and at the end
        return MARKET_COST_US + COMMAND_COST_US * commands + ORDER_COST_US * orders

    @property
    def is_outdated(self) -> bool:
        """Whether the market's engine has had another initial state since the recheck began."""
        return self._begin is not self.market.begin or self._past is not self.market.unsealed_past

    @property
    def is_adoptable(self) -> bool:
        """Whether the market can go on with the replay's engine. It cannot if the corruption has
        made a closed log cancel other orders.
        """
        return not self.is_outdated and self.closings.items() <= self.market.closings.items()

    @property
    def has_same_trades(self) -> bool:
        return have_same_trades(self.suspect.totals, self.engine.totals)

    def damage(self) -> Damage | None:
        return damage_between(self.suspect, self.engine.digest())


def have_same_trades(ours: Totals, right: Totals) -> bool:
    return (ours.trades, ours.lots, ours.notional) == (right.trades, right.lots, right.notional)


def damage_between(ours: MarketDigest, right: MarketDigest) -> Damage | None:
    """Return the first difference between a market's digest and that of a replay, or None."""
    if ours.root == right.root:
        return None
    for side, mine, fresh in (("buy", ours.bids, right.bids), ("sell", ours.asks, right.asks)):
        if mine.root() != fresh.root():
            return Damage(side, _first_difference(mine, fresh), ours.root, right.root)
    return Damage(None, None, ours.root, right.root)


def _first_difference(ours: MerkleTree, right: MerkleTree) -> int | None:
    """Return the lowest price at which two book sides differ; None if only a cached hash does."""
    different = {*ours.items()} ^ {*right.items()}
    return min((int.from_bytes(price, "big") for price, _ in different), default=None)
