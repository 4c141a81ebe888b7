"""A check for damaged memory: replay what a digest rests on in a fresh engine, and compare.

An audit runs in slices, so that a long history does not block the peer.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import Final, NamedTuple

from gossipbook.book.digest import MarketDigest
from gossipbook.book.matching import MatchingEngine
from gossipbook.log.entry import MAX_SEQ, Entry, EntryId
from gossipbook.merkle import MerkleTree
from gossipbook.replica.market import MarketReplica
from gossipbook.replica.market_table import KeyedCommands


class Damage(NamedTuple):
    """The first price at which a market is not what its entries come to; side and price are None if
    only its past is wrong, and the price alone if only a hash of that side is."""

    side: str | None
    price_ticks: int | None
    ours: bytes
    right: bytes


class Audit:
    """The replay of one market up to one cut."""

    def __init__(
        self, market: MarketReplica, entries: Sequence[Entry], suspect: MarketDigest
    ) -> None:
        self.market: Final = market
        self.entries: Final = entries
        self._begin, self._revision = market.begin, market.revision
        self.closings: Final[dict[EntryId, KeyedCommands]] = {}
        """What the closings of logs cancel, found anew: damage may have cancelled other orders."""
        self._suspect = suspect
        self._not_before_ms = [market.order.not_before_ms(at) for at in range(len(entries))]
        self._next = 0

    @cached_property
    def engine(self) -> MatchingEngine:
        """The engine that replays."""
        return MatchingEngine(self._revision.market, begin=self._begin)

    def step(self, command_count: int) -> bool:
        """Replay about so many commands; True once the audit is done."""
        target = self.engine.position + command_count
        while self._next < len(self.entries) and self.engine.position < target:
            entry = self.entries[self._next]
            commands: KeyedCommands
            if entry.seq == MAX_SEQ:
                commands = self.engine.closing(entry.author, self.market.index)
                self.closings[entry.id] = commands
            else:
                commands = self._revision.commands_in(entry.decoded)
            for key, command in commands:
                self.engine.apply(key, command, entry.time_ms, self._not_before_ms[self._next])
            self._next += 1
        return self._next == len(self.entries)

    @property
    def is_outdated(self) -> bool:
        """Whether there was a checkpoint since: the market has begun anew."""
        return self._begin is not self.market.begin

    def damage(self) -> Damage | None:
        """The first difference to what the fresh engine came to; None if there is none."""
        ours, right = self._suspect, self.engine.digest()
        if ours.root == right.root:
            return None
        for side, mine, fresh in (("buy", ours.bids, right.bids), ("sell", ours.asks, right.asks)):
            if mine.root() != fresh.root():
                return Damage(side, _first_difference(mine, fresh), ours.root, right.root)
        return Damage(None, None, ours.root, right.root)


def _first_difference(ours: MerkleTree, right: MerkleTree) -> int | None:
    """The least price at which two sides of a book differ; None if only a cached hash does."""
    different = {*ours.items()} ^ {*right.items()}
    return min((int.from_bytes(price, "big") for price, _ in different), default=None)
