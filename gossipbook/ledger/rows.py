"""The ledger's columnar encoding of consecutive final trades of one market::

    [market, number of the first trade, count, author keys, column, column, ...]
    column = [minimum value, the differences from it]

The columns are those of ``TradeColumns``, with authors as indices into the list of keys. All
differences of a column have the same width: 0, 1, 2, 4 or 8 bytes, big-endian.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from struct import pack, unpack
from typing import Any, Final

from gossipbook.book.commands import SIDES, CommandId
from gossipbook.book.events import Trade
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

MAX_ROWS_BYTES: Final = 100_000

_FORMATS: Final = {1: "B", 2: "H", 4: "I", 8: "Q"}


def encode_rows(market: Market, first: int, trades: TradeColumns) -> bytes:
    """Encode 1 to ``MAX_ROWS`` trades, numbered from ``first``."""
    keys = dict.fromkeys([*trades.takers, *trades.makers])
    place_of = {key: place for place, key in enumerate(keys)}.__getitem__
    authors = [[*map(place_of, column)] for column in (trades.takers, trades.makers)]
    _takers, _makers, *numbers = trades
    columns = map(_pack_column, [*authors, *numbers])
    return encode([market.fields(), first, len(trades.takers), b"".join(keys), *columns])


@dataclass(frozen=True)
class Rows:
    """The decoded trades of one ledger block. Columns are unpacked lazily."""

    market: Market
    first: int
    count: int
    authors: tuple[PeerId, ...]
    _packed: Sequence[Any]

    @staticmethod
    def decode(data: bytes) -> Rows:
        """Decode the trades of a block. Raises EncodingError."""
        match decode(data, max_size=MAX_ROWS_BYTES):
            case [market, int(first), int(count), bytes(keys), *columns] if (
                1 <= count <= MAX_ROWS
                and len(keys) % 32 == 0
                and len(columns) == len(TradeColumns._fields)
            ):
                authors = tuple(PeerId(keys[at : at + 32]) for at in range(0, len(keys), 32))
                return Rows(Market.read_strictly(market), first, count, authors, columns)
        raise EncodingError(
            "invalid ledger rows: expected [market, first, count, keys, columns...]"
        )

    @cached_property
    def columns(self) -> TradeColumns:
        """The unpacked columns. Raises EncodingError."""
        takers, makers, *others = [_unpack_column(column, self.count) for column in self._packed]
        if max(*takers, *makers) >= len(self.authors):
            raise EncodingError("invalid ledger rows: author index out of range")
        author_at = self.authors.__getitem__
        columns = TradeColumns([*map(author_at, takers)], [*map(author_at, makers)], *others)
        if max(columns.taker_sides) >= len(SIDES) or max(columns.times_ms) > MAX_START_MS:
            raise EncodingError("invalid ledger rows: side or time out of range")
        return columns

    def places_of(self, author: PeerId) -> list[int]:
        """Return the row indices of the trades in which the author took part."""
        if author not in self.authors:
            return []
        pairs = zip(self.columns.takers, self.columns.makers, strict=True)
        return [place for place, pair in enumerate(pairs) if author in pair]

    def trade(self, place: int) -> Trade:
        """Return the trade with the number ``first + place``."""
        columns, market, symbol = self.columns, self.market, self.market.symbol
        taker, maker, limit = columns.takers[place], columns.makers[place], columns.limits[place]
        command = columns.command_seqs[place], columns.command_indexes[place]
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
            _rank=columns.positions[place],
            _position=columns.positions[place],
        )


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
