"""The ledger's columnar encoding of consecutive final trades of one market::

    [market, number of the first trade, count, author keys, column, column, ...]
    column = [minimum value, the differences from it]

The columns are those of ``TradeColumns``, with authors as indices into the list of keys. All
differences of a column have the same width: 0, 1, 2, 4 or 8 bytes, big-endian. If any order has a
label, the last two columns are indices too, and the packed table of labels follows them.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain
from struct import pack, unpack
from typing import Any, Final

from gossipbook.book.commands import SIDES, CommandId
from gossipbook.book.events import Trade
from gossipbook.book.labels import pack_labels, ref_in, suffix_in, unpack_labels
from gossipbook.book.payload import expiry
from gossipbook.book.trade_columns import TradeColumns
from gossipbook.errors import EncodingError
from gossipbook.genesis import MAX_START_MS, Market, time_at
from gossipbook.identity import PeerId
from gossipbook.util.encoding import Encodable, decode, encode

MAX_ROWS: Final = 512
"""The maximum number of trades per block. Smaller blocks repeat the author keys more often; larger
ones delay votes on a slow link.
"""

MAX_ROWS_BYTES: Final = 255_000
"""A full block of distinct keys and the longest labels has 246 kB, and must fit a frame."""

_UNLABELLED_COLUMNS: Final = len(TradeColumns._fields) - 2

_FORMATS: Final = {1: "B", 2: "H", 4: "I", 8: "Q"}


def encode_rows(market: Market, first: int, trades: TradeColumns) -> bytes:
    """Encode 1 to ``MAX_ROWS`` trades, numbered from ``first``."""
    keys, authors = _tabulated(trades.takers, trades.makers)
    _takers, _makers, *numbers, taker_labels, maker_labels = trades
    columns: list[Encodable] = [*map(_pack_column, [*authors, *numbers])]
    if taker_labels:
        labels, places = _tabulated(taker_labels, maker_labels)
        columns += *map(_pack_column, places), pack_labels(labels)
    return encode([market.fields(), first, len(trades.takers), b"".join(keys), *columns])


def _tabulated(*columns: Sequence[bytes]) -> tuple[list[bytes], list[list[int]]]:
    """Return the distinct values of these columns, and each column as indices into them."""
    table = [*dict.fromkeys(chain(*columns))]
    place_of = {value: place for place, value in enumerate(table)}.__getitem__
    return table, [[*map(place_of, column)] for column in columns]


@dataclass(frozen=True)
class Rows:
    """The decoded trades of one ledger block. Columns are unpacked lazily."""

    market: Market
    first: int
    count: int
    authors: tuple[PeerId, ...]
    _packed: Sequence[Any]
    _packed_labels: bytes = b""

    @staticmethod
    def decode(data: bytes) -> Rows:
        """Decode the trades of a block. Raises EncodingError."""
        match decode(data, max_size=MAX_ROWS_BYTES):
            case [market, int(first), int(count), bytes(keys), *columns] if (
                1 <= count <= MAX_ROWS and len(keys) % 32 == 0
            ):
                authors = tuple(PeerId(keys[at : at + 32]) for at in range(0, len(keys), 32))
                head = Market.read_strictly(market), first, count, authors
                match columns:
                    case [*packed] if len(packed) == _UNLABELLED_COLUMNS:
                        return Rows(*head, packed)
                    case [*packed, bytes(labels)] if labels and len(packed) == len(
                        TradeColumns._fields
                    ):
                        return Rows(*head, packed, labels)
        raise EncodingError(
            "invalid ledger rows: expected [market, first, count, keys, columns...]"
        )

    @cached_property
    def columns(self) -> TradeColumns:
        """The unpacked columns. Raises EncodingError."""
        unpacked: list[Any] = [_unpack_column(column, self.count) for column in self._packed]
        unpacked[:2] = _looked_up(unpacked[:2], self.authors, "author")
        if self._packed_labels:
            unpacked[-2:] = _looked_up(unpacked[-2:], unpack_labels(self._packed_labels), "label")
        columns = TradeColumns(*unpacked)
        if max(columns.taker_sides) >= len(SIDES) or max(columns.times_ms) > MAX_START_MS:
            raise EncodingError("invalid ledger rows: side or time out of range")
        return columns

    def places_of(self, author: PeerId) -> list[int]:
        """Return the row indices of the trades in which the author took part."""
        if author not in self.authors:
            return []
        pairs = zip(self.columns.takers, self.columns.makers, strict=True)
        return [place for place, pair in enumerate(pairs) if author in pair]

    def places_in(self, suffix: bytes) -> list[int]:
        """Return the row indices of the trades in one market of a family."""
        if suffix not in self._packed_labels:  # most blocks are then not unpacked
            return []
        labels = self.columns.maker_labels
        return [place for place, label in enumerate(labels) if suffix_in(label) == suffix]

    def trade(self, place: int) -> Trade:
        """Return the trade with the number ``first + place``."""
        columns, market, symbol = self.columns, self.market, self.market.symbol
        taker, maker, limit = columns.takers[place], columns.makers[place], columns.limits[place]
        command = columns.command_seqs[place], columns.command_indexes[place]
        taker_ref = maker_ref = None
        if columns.maker_labels:
            taker_label, maker_label = columns.taker_labels[place], columns.maker_labels[place]
            symbol = market._symbol_with(suffix_in(maker_label))
            taker_ref, maker_ref = ref_in(taker_label), ref_in(maker_label)
        return Trade(
            CommandId(symbol, taker, *command),
            CommandId(symbol, taker, *columns.taker_order(place)),
            CommandId(symbol, maker, columns.maker_seqs[place], columns.maker_indexes[place]),
            market.ticks_to_price(columns.prices[place]),
            market.lots_to_quantity(columns.lots[place]),
            SIDES[columns.taker_sides[place]],
            symbol,
            market.ticks_to_price(limit) if limit else None,
            time_at(columns.times_ms[place]),
            expiry(columns.taker_expiries_ms[place]),
            expiry(columns.maker_expiries_ms[place]),
            final=True,
            taker_ref=taker_ref,
            maker_ref=maker_ref,
            _rank=columns.positions[place],
            _position=columns.positions[place],
        )


def _looked_up[T](columns: Sequence[Sequence[int]], table: Sequence[T], what: str) -> list[list[T]]:
    if max(map(max, columns)) >= len(table):
        raise EncodingError(f"invalid ledger rows: {what} index out of range")
    return [[*map(table.__getitem__, column)] for column in columns]


def _pack_column(values: Sequence[int]) -> list[Encodable]:
    if values[0] == values[-1] and values.count(values[0]) == len(values):
        return [values[0], b""]
    least = min(values)
    spread = max(values) - least
    code = next(code for width, code in _FORMATS.items() if spread < 1 << 8 * width)
    differences = [value - least for value in values] if least else values
    if code == "B":
        return [least, bytes(differences)]
    return [least, pack(f">{len(values)}{code}", *differences)]


def _unpack_column(column: object, count: int) -> Sequence[int]:
    match column:
        case [int(least), b""]:
            return [least] * count
        case [int(least), bytes(packed)] if len(packed) / count in _FORMATS:
            differences = unpack(f">{count}{_FORMATS[len(packed) // count]}", packed)
            return [least + difference for difference in differences]
    raise EncodingError("invalid ledger column: expected [minimum, one difference per trade]")
