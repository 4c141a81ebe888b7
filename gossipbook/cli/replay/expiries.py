"""Refuses a table if an expiry could change its trades.

The replay ends no order by itself, since only the exchange knows when its day ends. That does not
matter if the order has been filled or cancelled by then. The engine decides that, so each possible
expiry becomes a ``Closed`` step of the case.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import accumulate

from gossipbook.cli.replay.cases import Closed
from gossipbook.cli.replay.table_columns import Table
from gossipbook.cli.replay.table_rows import Column, Request
from gossipbook.cli.replay.table_times import DAY_S, day_of, moment_in, readings_of, time_of
from gossipbook.cli.replay.table_words import column_for, is_absent

_End = tuple[int, Request, Column]
"""The index of the request before which an order may expire, the order, and the cell's column."""


def expiries(table: Table, requests: Sequence[Request]) -> Iterator[tuple[int, Closed]]:
    """Yield a step for each order of a symbol that may expire, with the index of the request that
    the step precedes.
    """
    ends = [end for column in table.columns["expiry"] for end in _stated(table, requests, column)]
    if tif := column_for("until", table.words):
        ends += _implied(table, requests, tif)
    for before, order, column in ends:
        if before < len(requests):
            problem = f"may end the order before line {requests[before].row.line}, where it is open"
            if column in table.columns["contract"]:
                problem += f". If it names the contract, pass {column.declaration('symbol')}"
            remedy = "Add a row that cancels the order, or to let none expire, pass --skip expiries"
            yield before, Closed(order.number, column.error(order.row, f"{problem}. {remedy}"))


def refuse_two_contracts(column: Column, taker: Request, maker: Request) -> None:
    """Raise UsageError if a trade joins two expiries that may name different contracts."""
    if column.text(taker.row) == column.text(maker.row):
        return
    # An empty cell may be a perpetual contract, unless the other order is good till its date.
    stated = [order for order in (taker, maker) if not is_absent(column.text(order.row))]
    if len(stated) == 2 or any(order.traits.get("until") != "date" for order in stated):
        raise column.error(
            taker.row,
            f"would trade with {column.text(maker.row)[:60]!r} in line {maker.row.line}. If the "
            f"column names the contract, pass {column.declaration('symbol')}. If it says when an "
            f"order ends, pass {column.declaration('expiry')}",
        )


def _stated(table: Table, requests: Sequence[Request], column: Column) -> Iterator[_End]:
    """Yield the earliest end of each order that has an expiry. If that cannot be compared with the
    rows' times, the order may end at once.
    """
    rows = [request.row for request in requests]
    texts = [time_of(row, table.times) for row in rows]
    ends: dict[int, list[int]] = {}
    for reading in readings_of(rows, [*table.times, column]):
        moments = [moment_in(text, reading) for text in texts]
        if any(moment is None and text for moment, text in zip(moments, texts, strict=True)):
            continue
        times = list(accumulate((own.value if own else Decimal() for own in moments), max))
        for index, (own, text) in enumerate(zip(moments, map(column.text, rows), strict=True)):
            if own and (end := moment_in(text, reading)) and end.is_like(own):
                is_date = end.form == "date" and not end.zone and ":" not in text
                last = end.value + DAY_S if is_date else end.value  # a date includes its day
                ends.setdefault(index, []).append(bisect_left(times, last, lo=index + 1))
    for index, request in enumerate(requests):
        if request.action != "cancel" and not is_absent(column.text(request.row)):
            yield min(ends.get(index, [index + 1])), request, column


def _implied(table: Table, requests: Sequence[Request], tif: Column) -> Iterator[_End]:
    """Yield the end of each day order, and of each gtd order that states none."""
    days = [day_of(request.row, table) for request in requests]
    for index in range(1, len(days)):
        days[index] = days[index] or days[index - 1]  # a row may lack its time
    next_day = len(requests)
    for index in reversed(range(len(requests) - 1)):
        if days[index + 1] != days[index]:
            next_day = index + 1
        request = requests[index]
        until = request.traits.get("until")
        lacks_expiry = request.action == "new" and is_absent(table.text("expiry", request.row))
        if until == "day":
            yield next_day, request, tif
        elif until == "date" and lacks_expiry:
            yield index + 1, request, tif
