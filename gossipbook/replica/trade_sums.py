"""Sums of what each author bought and sold, for when the trades themselves are forgotten.

From the upgrade seal on, every checkpoint holds them. Those of 0.3 do not: until then a peer keeps
the sums beside each checkpoint, and one that lacks them adopts those that enough witnesses have
signed (``sync/trade_totals.py``).

    since, since_ms, one table a market     128 bytes an author, sorted
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import zip_longest
from struct import Struct
from typing import Any, Final, TypeAlias

from gossipbook.book.accounts import Sums
from gossipbook.encoding import decode, encode
from gossipbook.errors import EncodingError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.merkle import hash_bytes
from gossipbook.replica.rescale import Units
from gossipbook.util.pickles import with_defaults_for_old_pickles

SumsByAuthor: TypeAlias = Mapping[PeerId, Sums]

NOTHING: Final[Sums] = (0, 0, 0, 0)

NO_SUMS: Final[SumsByAuthor] = {}

_SIZES = (16, 16, 32, 32)  # as the totals of a market have them
ROW_BYTES: Final = 32 + sum(_SIZES)
_ROW = Struct(">32s16s16s32s32s")
_TAG = b"gossipbook/1 trade sums"
_FIRST_TAG = b"gossipbook/1 first trade sums"


@with_defaults_for_old_pickles(trades=range(0))
@dataclass(frozen=True, slots=True)
class Forgotten:
    """The trades that a market's readers do not receive as events.

    ``sums`` are to be added to what the events that are told come to; while ``is_whole`` is False
    more is to come, in an update without events. ``latest`` is when the newest of it was signed.

    ``trades`` are their numbers in the ledger. To read them, call
    ``peer.ledger(market, trades.start, limit=len(trades))``.
    """

    market: Market
    latest: datetime
    sums: SumsByAuthor
    is_whole: bool
    trades: range = range(0)


@dataclass(frozen=True, slots=True)
class TradeSums:
    """The sums of all authors at a checkpoint, by market.

    Counting began with checkpoint ``since``, at ``since_ms``: with the network if it is 0. It
    begins later if an earlier version of the library has forgotten the first trades.
    """

    since: int
    since_ms: int
    markets: tuple[SumsByAuthor, ...]

    @staticmethod
    def beginning(genesis: Genesis, number: int, time_ms: int) -> "TradeSums":
        """Nothing is counted yet at this checkpoint."""
        began_ms = time_ms if number else genesis.start_ms
        return TradeSums(number, began_ms, ({},) * len(genesis.markets))

    def not_begun(self) -> "TradeSums":
        """These sums at the checkpoint with which counting began."""
        return replace(self, markets=({},) * len(self.markets))

    def in_units(
        self, places: Iterable[int | None], factors: Sequence[tuple[int, int]]
    ) -> "TradeSums":
        """The sums in another network. ``places``: where each market there stood here, if it did;
        ``factors``: how many ticks and lots there make one of each market here."""
        tables: list[SumsByAuthor] = []
        for place in places:
            table: SumsByAuthor = {} if place is None else self.markets[place]
            ticks, lots = (1, 1) if place is None else factors[place]
            value = lots * ticks
            tables.append(
                {
                    author: (bought * lots, sold * lots, spent * value, received * value)
                    for author, (bought, sold, spent, received) in table.items()
                }
            )
        return replace(self, markets=tuple(tables))

    def revised(self, old: Sequence[Market], new: Sequence[Market]) -> "TradeSums":
        """Return the sums for a later market table, which may have more markets and finer units."""
        if old == new:
            return self
        places = [place if place < len(old) else None for place in range(len(new))]
        return self.in_units(places, [*map(Units.between, old, new)])

    def plus(self, later: Sequence[SumsByAuthor]) -> "TradeSums":
        """With what was traded since."""
        markets = zip_longest(self.markets, later, fillvalue=NO_SUMS)
        return replace(self, markets=tuple(_added(table, more, 1) for table, more in markets))

    def growth_since(self, earlier: "TradeSums") -> tuple[SumsByAuthor, ...]:
        """The sums traded between two checkpoints; below zero if ``earlier`` is the later."""
        markets = zip_longest(self.markets, earlier.markets, fillvalue=NO_SUMS)
        return tuple(_added(table, less, -1) for table, less in markets)

    def adds_up_to(self, totals: Iterable[tuple[int, int]]) -> bool:
        """Whether both sides of each market come to these (lots, price x lots)."""
        return all(
            [sum(column) for column in zip(NOTHING, *table.values(), strict=True)]
            == [lots, lots, notional, notional]
            for table, (lots, notional) in zip(self.markets, totals, strict=True)
        )

    @property
    def is_encodable(self) -> bool:
        """False if a sum is negative, as it can be before the checkpoint since which they count."""
        return all(min(sums) >= 0 for table in self.markets for sums in table.values())

    def encode(self) -> bytes:
        """Equal for equal sums."""
        return encode([self.since, self.since_ms, *map(_packed, self.markets)])

    @staticmethod
    def decode(data: bytes, genesis: Genesis) -> "TradeSums":
        """Raises EncodingError."""
        fields: Any = decode(data, max_size=len(data))
        match fields:
            case [int(since), int(since_ms), *tables] if len(tables) == len(genesis.markets):
                return TradeSums(since, since_ms, tuple(map(_unpacked, tables)))
        raise EncodingError("the sums of trades are [since, time, a table a market]")


def first_digest(encoded: bytes) -> bytes:
    """The digest of the first sums that a genesis names if it continues another network."""
    return hash_bytes(_FIRST_TAG, encoded)


def digest_of(genesis: Genesis, number: int, encoded: bytes) -> bytes:
    """The digest of the sums that witnesses sign at a checkpoint."""
    if (end := genesis.continues) is not None and number == end.number and end.sums_digest:
        return first_digest(encoded)
    return hash_bytes(_TAG, genesis.network_id, number.to_bytes(8, "big"), encoded)


def most_bytes(genesis: Genesis, author_count: int) -> int:
    """The greatest length of encoded sums if so many authors have written."""
    return 32 + len(genesis.markets) * (16 + ROW_BYTES * author_count)


def add_sums(sums: Sums, more: Sums, sign: int = 1) -> Sums:
    """Both together; with ``sign=-1`` what is left of the first."""
    (bought, sold, spent, received), (b, s, p, r) = sums, more
    return bought + sign * b, sold + sign * s, spent + sign * p, received + sign * r


def _added(table: SumsByAuthor, more: SumsByAuthor, sign: int) -> dict[PeerId, Sums]:
    added = dict(table)
    for author, sums in more.items():
        added[author] = add_sums(added.get(author, NOTHING), sums, sign)
        if added[author] == NOTHING:
            del added[author]
    return added


def _packed(table: SumsByAuthor) -> bytes:
    return b"".join(
        author + b"".join([n.to_bytes(size, "big") for n, size in zip(sums, _SIZES, strict=True)])
        for author, sums in sorted(table.items())
    )


def _unpacked(packed: Any) -> dict[PeerId, Sums]:
    if type(packed) is not bytes or len(packed) % ROW_BYTES:
        raise EncodingError(f"the sums of an author take {ROW_BYTES} bytes")
    table: dict[PeerId, Sums] = {}
    for author, *values in _ROW.iter_unpack(packed):
        bought, sold, spent, received = (int.from_bytes(value, "big") for value in values)
        table[PeerId(author)] = bought, sold, spent, received
    if list(table) != sorted(table) or len(table) * ROW_BYTES != len(packed):
        raise EncodingError("the authors of sums are sorted, each once")
    if NOTHING in table.values():
        raise EncodingError("an author without trades has no sums")
    return table
