"""Book rechecks: replays a market's entries in a fresh engine, to detect memory corruption.

A corrupt book raises no error, and cannot vouch for itself. Only a second result from the same
entries shows it. A recheck computes that in slices, so that a long history does not block the peer.
"""

from collections.abc import Sequence
from functools import cached_property
from itertools import takewhile
from operator import is_
from typing import Final, NamedTuple, Protocol

from gossipbook.book.digest import PRICE_KEY_BYTES, MarketDigest
from gossipbook.book.matching import MatchingEngine
from gossipbook.log.clock import hlc_counter
from gossipbook.log.entry import MAX_SEQ, Entry, EntryId
from gossipbook.replica.listed_markets import KeyedCommands
from gossipbook.replica.market import MarketReplica, Update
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
    alone is None if only a cached hash of that side differs, and in a family. ``ours`` is the
    Merkle root of the live state, and ``right`` that of the replay.
    """

    side: str | None
    price_ticks: int | None
    ours: bytes
    right: bytes
    has_same_trades: bool
    """Whether both have the same number of trades, with the same lots and value."""


class Recheck(Protocol):
    """A check of one market for memory corruption, which runs in steps."""

    @property
    def market(self) -> MarketReplica: ...

    def step(self, command_count: int) -> bool:
        """Replay about ``command_count`` commands, and return whether the recheck is complete."""

    @property
    def cost_us(self) -> int:
        """The estimated CPU time of a complete recheck, including the comparison of digests."""

    def damage(self) -> Damage | None:
        """Return the first difference from the replayed state, or None."""

    @property
    def can_swap(self) -> bool:
        """Whether the market can go on from the result of the complete replay."""

    def swap(self, *, watched: bool) -> Update | None:
        """Give the market that result, and apply the entries that it lacks."""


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

    def damage(self) -> Damage | None:
        return damage_between(self.suspect, self.engine.digest())

    @property
    def can_swap(self) -> bool:
        # If the corruption has made a closed log cancel other orders, the market would count other
        # commands than the replay has applied.
        return not self.is_outdated and self.closings.items() <= self.market.closings.items()

    def swap(self, *, watched: bool) -> Update | None:
        # Late entries may have come meanwhile. If we have replayed a b d, and the market now has
        # a b c d, then only a b stays. A pending entry between a and b would leave only a.
        market, engine = self.market, self.engine
        shared_count = sum(takewhile(bool, map(is_, market.order, self.entries)))
        shared = self.entries[:shared_count]
        end = engine.first_position + sum(len(market.commands_in(entry)) for entry in shared)
        position = min(end, market.order.changed_position(end=end))
        engine.rewind(position)
        return market.swap_engine(engine, market.order.merge_from(position), watched=watched)


def damage_between(ours: MarketDigest, right: MarketDigest) -> Damage | None:
    """Return the first difference between a market's digest and that of a replay, or None."""
    if ours.root == right.root:
        return None
    has_same_trades = _traded(ours) == _traded(right)
    for side, mine, fresh in (("buy", ours.bids, right.bids), ("sell", ours.asks, right.asks)):
        if mine.root() != fresh.root():
            price_ticks = _first_difference(mine, fresh)
            return Damage(side, price_ticks, ours.root, right.root, has_same_trades)
    return Damage(None, None, ours.root, right.root, has_same_trades)


def _traded(digest: MarketDigest) -> tuple[int, int, int]:
    return digest.totals.trades, digest.totals.lots, digest.totals.notional


def _first_difference(ours: MerkleTree, right: MerkleTree) -> int | None:
    """Return the lowest price at which two book sides differ; None if only a cached hash does. The
    keys of a family's levels are hashes, which show no price.
    """
    different = {*ours.items()} ^ {*right.items()}
    prices = [int.from_bytes(key) for key, _ in different if len(key) == PRICE_KEY_BYTES]
    return min(prices, default=None)
