"""Assigns the columns of a table to the fields of an order, by their heads and the user's options.

No cell shows that a column is harmless: a word may name the good, and a time its delivery. So a
column is known by its head, declared, ignored by name, or empty, and any other is refused. A head
that is missing from these lists costs the user an option, and never gives a wrong trade.
"""

import re
import shlex
from collections.abc import Container, Sequence
from itertools import product
from typing import NamedTuple

from gossipbook.cli.replay.table_rows import (
    CLOCK,
    Column,
    Row,
    bare_spelling,
    columns_named,
    is_blank,
)
from gossipbook.errors import UsageError

FIX_NAMES = "ord status", "exec type"
CONTRACT_NAMES = "expiry", "expiry date", "expiry time", "expiration", "expiration date"
"""The heads that name either the end of an order or its contract, such as a future."""
ORDER_ID_NAMES = (
    *("order id", "order no", "order number", "order hash", "order uuid", "oid", "ord id"),
    *("exchange order id", "client order id", "cl ord id", "order ref", "order reference"),
)

NAMES = {
    "symbol": (
        *("symbol", "ticker", "pair", "currency pair", "trading pair", "instrument"),
        *("instrument id", "product id", "product", "security", "contract", "market"),
        *("isin", "stock", "asset", "coin", "sym"),
    ),
    "side": ("side", "direction", "buy/sell", "b/s", "order side", "bid/ask"),
    "price": ("price", "limit price", "limit", "rate", "order price", "px"),
    "quantity": (
        *("quantity", "qty", "size", "amount", "volume", "shares", "lots", "vol"),
        *("order quantity", "order qty", "order size", "order amount", "orig qty"),
    ),
    "id": ("order id", "id", "order", "number", *ORDER_ID_NAMES),
    "action": ("action", "event", "event type", "operation", "op", "command", "message type"),
    "type": ("type", "order type", "ord type", "kind", "transaction type", "trade type"),
    "tif": ("time in force", "tif", "duration", "validity"),
    "post_only": ("post only",),
    "status": ("status", "order status", "state", *FIX_NAMES),
    "time": (
        *("event time", "transact time", "timestamp", "date time", "ts", "ts event", "time utc"),
        *("time ms", "time ns", "timestamp utc", "timestamp ms", "timestamp ns", "time"),
    ),
    "date": ("date", "trade date", "order date", "day"),
    "created": ("created", "created at", "creation time", "placed", "placed at", "order time"),
    "updated": ("updated", "updated at", "update time", "last updated", "modified at"),
    "expiry": ("expire time", "expires at", "valid until", "good till", "until", *CONTRACT_NAMES),
}
"""The heads of each field, in order of preference."""

_REPEATABLE = "side", "action", "type", "tif", "post_only", "status"
"""The fields whose columns are checked against each other, so that a table may have several."""

_PEOPLE = (
    *("trader", "user", "owner", "client", "customer", "member", "account", "participant", "party"),
    *("counterparty", "author", "person", "who", "firm", "broker", "desk", "agent", "buyer"),
    *("seller", "mail", "email", "login", "firstname", "lastname", "fullname", "surname"),
    *("nickname", "placedby", "enteredby", "createdby", "submittedby"),
)
_COMMENTS = "comment", "note", "remark", "memo", "reason", "text", "tag", "strategy"
_FEES = "fee", "commission"
_REFERENCES = "ref", "reference"
_HARMLESS = *_PEOPLE, *_COMMENTS, *_FEES, *_REFERENCES, "total", "notional"
_QUALIFIERS = (
    *("order", "name", "id", "no", "number", "code", "external", "internal", "my", "our", "your"),
    *("maker", "taker", "trade", "trading", "transaction", "exchange", "clearing", "payment"),
)
"""The words that leave a head harmless. Any other may name the good, as in "item ref"."""
_FEE_QUALIFIERS = "amount", "currency", "asset", "coin", "rate", "bps", "paid", "tier", "usd", "eur"

_WITH_TIME = re.compile(r"(?<![\d:+-])(?!0?0:00)\d\d?:\d\d|\d{10}")  # a spreadsheet adds 00:00


class TableOptions(NamedTuple):
    """What the user has said about a table."""

    columns: Sequence[tuple[str, str]] = ()
    """The head or number of each declared column, and its field."""
    ignore: Sequence[str] = ()
    skip: Sequence[str] = ()
    arguments: Sequence[str] = ()
    """All options of the command, which the command line in an error repeats."""

    def refuse_for(self, path: str) -> None:
        """Raise UsageError if any of these options is given for a file that is no table."""
        if self.columns or self.ignore or self.skip:
            option = "--column" if self.columns else "--ignore" if self.ignore else "--skip"
            raise UsageError(f"{option} is for tables of orders, and {path} is none; leave it out")


def fields_of(header: Row, rows: Sequence[Row], options: TableOptions) -> dict[str, list[Column]]:
    """Return the columns of each field, the preferred one first. Raises UsageError with all columns
    that are unknown.

    "contract" has the expiry if that may also name the contract, and "ignored" the unread columns,
    of which "reference" has those that may identify an order.
    """
    width = max(len(row.cells) for row in [header, *rows])
    columns = [Column(place, Column(place, "").text(header)) for place in range(width)]
    waived = {column for name in options.ignore for column in _find(header, columns, name)}
    declared: dict[Column, str] = {}
    for name, field in options.columns:
        for column in sorted(set(_find(header, columns, name)) - waived):
            if declared.setdefault(column, field) != field:
                raise UsageError(f"{header.where}: --column gives {column} two fields; keep one")
    filled = {column for column in columns if any(map(column.text, rows))} - waived
    heads = ["" if column in waived or column in declared else column.head for column in columns]
    by_field = {}
    for field, names in NAMES.items():
        named = columns_named(heads, names)
        if field not in ("price", "quantity"):  # an empty one must not give way to "amount"
            named = [column for column in named if column in filled]
        given = [column for column in declared if declared[column] == field]
        by_field[field] = _chosen(header, field, given, named)
    _keep_one_time(header, rows, by_field, declared)
    read = {column for own in by_field.values() for column in own}
    unread = [column for column in columns if column not in read]
    if unknown := [column for column in unread if column in filled and not _is_harmless(column)]:
        raise _unknown_columns(header, rows, unknown, options)
    undeclared = [column for column in by_field["expiry"] if column not in declared]
    by_field["contract"] = [column for column in undeclared if column.is_named(*CONTRACT_NAMES)]
    by_field["ignored"] = [column for column in unread if column.head or column in waived]
    references = [column for column in unread if _has_word(column, _REFERENCES)]
    by_field["reference"] = [column for column in references if column in filled]
    return by_field


def _chosen(header: Row, field: str, declared: list[Column], named: list[Column]) -> list[Column]:
    """Return the columns of a field. A second head such as "product" beside "symbol" may mean
    anything, so it is left unknown.
    """
    if field == "symbol":
        return sorted(declared + named[:1])
    if field in _REPEATABLE:
        return declared + named
    if len(declared) > 1:
        raise UsageError(
            f"{header.where}: --column gives {declared[0]} and {declared[1]} the field {field}; "
            "declare one of them"
        )
    columns = declared + named
    # An order often has several ids, such as the client's and the exchange's.
    further = [at for at in columns[1:] if field == "id" and at.is_named("id", *ORDER_ID_NAMES)]
    return columns[:1] + further


def _keep_one_time(
    header: Row, rows: Sequence[Row], by_field: dict[str, list[Column]], declared: Container[Column]
) -> None:
    """Leave only the columns that order the rows, since a further time may be that of a delivery.

    The time moves to the field "time", or to "doubtful time" if it may not be that of its row.
    """
    ids = [text for column in by_field["id"][:1] for text in map(column.text, rows) if text]
    # With several rows for an order, each repeats the time of its creation. With one row, the order
    # may have been updated long after it was placed.
    own, other = ("updated", "created") if len(set(ids)) < len(ids) else ("created", "updated")
    doubtful = by_field.pop(other)
    times = by_field.pop(own) + by_field["time"] + doubtful
    given = [column for column in times if column in declared]
    times = _chosen(header, "time", given, times)
    for date, time in product(by_field["date"], times):
        is_clock = all(CLOCK.match(text) or is_blank(text) for text in map(time.text, rows))
        is_whole = any(_WITH_TIME.search(date.text(row)) for row in rows)
        if is_whole and time not in declared:
            times = []
        elif date not in declared and (is_whole or not is_clock):
            by_field["date"] = []
    by_field["time"], by_field["doubtful time"] = ([], times) if times == doubtful else (times, [])


def _is_harmless(column: Column) -> bool:
    return _has_word(column, _HARMLESS) or _has_word(column, _FEES, _FEE_QUALIFIERS)


def _has_word(column: Column, words: Sequence[str], qualifiers: Sequence[str] = ()) -> bool:
    """Return whether a head has one of the words, and otherwise only harmless ones."""
    wanted, others = "|".join(words), "|".join([*_HARMLESS, *_QUALIFIERS, *qualifiers])
    pattern = f"(({others})s?)*({wanted})s?(({others})s?)*"
    return len(column.head) <= 80 and bool(re.fullmatch(pattern, bare_spelling(column.head)))


def _find(header: Row, columns: Sequence[Column], name: str) -> list[Column]:
    """Return the columns that an option gives by their head, or by their number from 1."""
    found = [column for column in columns if column.head.casefold() == name.casefold()]
    found = found or [column for column in columns if str(column.place + 1) == name]
    if not found:
        raise UsageError(
            f"{header.where}: there is no column {name[:60]!r}; give --column and --ignore the "
            f"head or the number of one of {', '.join(header.cells)[:200]!r}"
        )
    return found


def _unknown_columns(
    header: Row, rows: Sequence[Row], unknown: Sequence[Column], options: TableOptions
) -> UsageError:
    """Return the refusal. Its first command declares symbols, which can never join two goods."""
    heads = [head.casefold() for head in header.cells]
    command = ["gossipbook", "replay", header.path, *options.arguments]
    listed, declaring, ignoring = [], [], []
    for column in unknown:
        name = column.name if heads.count(column.head.casefold()) == 1 else str(column.place + 1)
        row = next(filter(column.text, rows))
        listed.append(f"{column} with {column.text(row)[:30]!r} in line {row.line}")
        if column.place >= len(heads):
            listed[-1] += " (a comma in a number such as 1,000 splits its cell)"
        elif any(column.is_named(*NAMES[field]) for field in NAMES):
            listed[-1] += " (another column gives its field)"
        declaring += ["--column", f"{name}=symbol"]
        ignoring += ["--ignore", name]
    return UsageError(
        f"{header.where}: unknown columns could change the trades: {', '.join(listed)}.\n"
        "Use the first command if they say what is traded (an item, a delivery time), and the "
        "second if they cannot change the trades (a counter, a filled quantity):\n"
        f"    {shlex.join(command + declaring)}\n"
        f"    {shlex.join(command + ignoring)}\n"
        "You can mix these options. For a column that holds another field, replace symbol with one "
        f"of {', '.join(field for field in NAMES if field != 'symbol')}."
    )
