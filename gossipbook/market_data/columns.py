"""Converts trades, commands, candles and books to columns for pandas and polars."""

from collections.abc import Iterable
from dataclasses import is_dataclass
from decimal import Decimal

from gossipbook.book.commands import CommandId
from gossipbook.book.events import Event, Trade
from gossipbook.book.order_book import Book
from gossipbook.book.reports import CommandRecord
from gossipbook.genesis.notation import public_fields


def columns(rows: Iterable[object] | Book) -> dict[str, list[object]]:
    """Return one list per field, as in ``pandas.DataFrame(columns(peer.trades("TEA")))``.

    ``rows`` are records from a peer or an aggregate (trades, fills, orders, commands, price levels,
    candles), or a book, which gives its orders. Prices and quantities become floats, ids become
    strings, and times remain aware datetimes. A field that a row lacks is None. Trades also have
    the columns ``id``, ``buyer`` and ``seller``, with keys in hex. Fills, orders and commands also
    have ``market``.
    """
    cells = [_cells(row) for row in (rows.orders if isinstance(rows, Book) else rows)]
    names = dict.fromkeys(name for row in cells for name in row)
    return {name: [row.get(name) for row in cells] for name in names}


def _cells(row: object) -> dict[str, object]:
    if isinstance(row, CommandRecord):  # a command and its outcome have fields of their own
        command = {"command": type(row.command).__name__, **_cells(row.command)}
        return {"time": row.time, "id": str(row.command_id), **command, **_outcome(row.outcome)}
    if is_dataclass(row):
        names = public_fields(row)
        if isinstance(row, Trade):
            names += ["id", "buyer", "seller"]
    elif isinstance(row, tuple) and hasattr(row, "_fields"):
        names = list(row._fields)
    else:
        raise TypeError(f"{row!r} has no named fields; give records from a peer or an aggregate")
    cells = {name: _plain(getattr(row, name)) for name in names}
    if isinstance(order_id := getattr(row, "order_id", None), CommandId):
        cells["market"] = order_id.market
    return cells


def _outcome(event: Event) -> dict[str, object]:
    return {"outcome": type(event).__name__.lower(), "reason": getattr(event, "reason", None)}


def _plain(value: object) -> object:
    if isinstance(value, Decimal):
        return float(value)
    if isinstance(value, CommandId):
        return str(value)
    return value.hex() if isinstance(value, bytes) else value
