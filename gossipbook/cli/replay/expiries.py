"""Finds the points of a replay from which an order may have expired.

The replay ends no order by itself: only the exchange knows when its day ends, and a further time
in a row may be an expiry as well as a time of receipt. Neither matters if the order has been filled
or cancelled by then. The engine decides that, so each point becomes a ``Closed`` step of the case.
"""

import re
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from decimal import Decimal
from functools import cache
from itertools import accumulate, pairwise, repeat
from typing import NamedTuple

from gossipbook.cli.replay.table_columns import Table, is_label
from gossipbook.cli.replay.table_rows import Column, Request, Row, columns_named
from gossipbook.cli.replay.table_times import (
    DATE_NAMES,
    DAY_S,
    Moment,
    Reading,
    counts_rows,
    moment_in,
    readings_of,
)
from gossipbook.cli.replay.table_words import column_for, is_absent
from gossipbook.errors import UsageError

_TIME = re.compile(
    r"""\d:\d\d                                          # 9:30
      | \b\d{1,4} ([-/.]) \d\d? \1 \d{1,4} (?!\d)        # 2026-03-02
      | \b\d\d? [- ] [A-Za-z]{3,9} [- ] \d{2,4} $        # 2 Mar 2026
      | ^[A-Za-z]{3,9} [ ] \d\d? ,? [ ] \d{4} $          # Mar 2, 2026
      | ^(?i:jan|feb|ma[ry]|apr|ju[nl]|aug|sep|oct|nov|dec) [ ] \d\d? $  # Mar 2
      | ^[12]\d{9} (\d{3}){0,3} ([.,]\d+)? $             # 1772443800
    """,
    re.VERBOSE,
)
_CLOCK = re.compile(r"\d\d?:\d\d")

_WITHOUT_TIMES = ". To replay without it"
_WITHOUT_TIF = (
    ", and otherwise make it good till cancelled. To replay every order as gtc, even an ioc order"
)


class Expiry(NamedTuple):
    before: int
    """The index of the request before which the order must be closed."""
    order: Request
    error: UsageError


def has_time(text: str) -> bool:
    """Return whether a cell seems to have a date, a time of day or a time since 1970."""
    return bool(_TIME.search(text))


class Timeline:
    """The times of a table's rows, and its unread columns that can be compared with them."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._moment = cache(moment_in)
        self._expiries = {column: self._readings(column) for column in table.ignored}

    def is_expiry(self, column: Column) -> bool:
        """Return whether `expiries` takes each cell of a column for one."""
        return bool(self._expiries[column])

    def is_one_date(self, column: Column) -> bool:
        """Return whether a column has the same date throughout, beside times without one."""
        first, *others = set(map(column.text, self._table.rows)) or {""}
        return not others and _is_date(first) and not self._day(self._table.rows[0])

    def expiries(self, requests: Sequence[Request]) -> Iterator[Expiry]:
        """Yield the possible expiries of one symbol's orders that a later request reaches."""
        for column, readings in self._expiries.items():
            for reading in readings:
                yield from self._stated(requests, column, reading)
        if tif := column_for("until", self._table.words):
            yield from self._implied(requests, tif)

    def _stated(
        self, requests: Sequence[Request], column: Column, reading: Reading
    ) -> Iterator[Expiry]:
        """Yield an expiry for each cell of a column that is later than its own row."""
        own = (self._moment(self._time(request.row), reading) for request in requests)
        times = list(accumulate((time.value if time else Decimal() for time in own), max))
        for time, request in zip(times, requests, strict=True):
            end = self._end(request.row, column, reading)
            if request.action != "cancel" and end is not None and time < end <= times[-1]:
                yield _expiry(requests, bisect_left(times, end), request, column, _WITHOUT_TIMES)

    def _implied(self, requests: Sequence[Request], tif: Column) -> Iterator[Expiry]:
        """Yield an expiry for each day order, and for each gtd order that states none."""
        next_day = len(requests)
        days = [self._day(request.row) for request in requests]
        for index in range(1, len(days)):
            days[index] = days[index] or days[index - 1]  # a row may lack its time
        for index in reversed(range(len(requests) - 1)):
            if days[index + 1] != days[index]:
                next_day = index + 1
            request = requests[index]
            until = request.traits.get("until")
            if until == "day" and next_day < len(requests):
                yield _expiry(requests, next_day, request, tif, _WITHOUT_TIF)
            if until == "date" and request.action == "new" and not self._has_expiry(request.row):
                yield _expiry(requests, index + 1, request, tif, _WITHOUT_TIF)

    def _has_expiry(self, row: Row) -> bool:
        """Return whether a row has a time after its own, or one that the user has left out."""
        for column, readings in self._expiries.items():
            for reading in readings:
                own, end = self._moment(self._time(row), reading), self._end(row, column, reading)
                if own and end and own.value < end:
                    return True
        return any(has_time(column.text(row)) for column in self._table.waived)

    def _end(self, row: Row, column: Column, reading: Reading) -> Decimal | None:
        """Return the time at which a cell would end its order; None if it is empty."""
        text = column.text(row)
        if is_absent(text):
            return None
        moment = self._moment(text, reading)
        assert moment is not None
        return moment.value + DAY_S if _is_date(text) else moment.value

    def _readings(self, column: Column) -> list[Reading]:
        """Return the readings in which a column's cells can be compared with the rows' times."""
        table = self._table
        texts = [text for text in set(map(column.text, table.rows)) if not is_absent(text)]
        if not texts or not table.times:
            return []
        if not all(map(has_time, texts)) and (is_label(column) or not counts_rows(table, column)):
            return []
        texts += filter(None, map(self._time, table.rows))
        readings = {*readings_of(table.rows, table.times), *readings_of(table.rows, [column])}
        return [
            reading
            for reading in sorted(readings)
            if self._have_one_form(texts, reading) and not self._reorders_ties(column, reading)
        ]

    def _have_one_form(self, texts: Sequence[str], reading: Reading) -> bool:
        forms = {moment and moment.form for moment in map(self._moment, texts, repeat(reading))}
        return len(forms) == 1 and None not in forms

    def _reorders_ties(self, column: Column, reading: Reading) -> bool:
        """Return whether a column may be a finer time, which falls among rows with equal times."""
        if any(map(is_absent, map(column.text, self._table.rows))):
            return False
        for row, later in pairwise(self._table.rows):
            if self._time(row) == self._time(later):
                first, second = (self._moment(column.text(at), reading) for at in (row, later))
                if first and second and second.value < first.value:
                    return True
        return False

    def _time(self, row: Row) -> str:
        """Return a row's time as one text, with its date."""
        texts = [column.text(row) for column in self._table.times]
        return " ".join(texts) if texts and _CLOCK.match(texts[-1]) else "".join(texts[-1:])

    def _day(self, row: Row) -> str:
        """Return a text that changes with a row's date; an empty one if its time shows no date."""
        times = self._table.times
        text = times[0].text(row) if times else ""
        if clock := _CLOCK.search(text):
            return text[: clock.start()]
        match self._moment(text):
            case Moment("utc", seconds):
                return str(seconds // DAY_S)
            case Moment("number") if not columns_named([times[0].head], DATE_NAMES):
                return text[:8] if re.match(r"20\d{6}", text) else ""
        return text


def _is_date(text: str) -> bool:
    moment = None if ":" in text else moment_in(text) or moment_in(text, "month first")
    return moment is not None and moment.form == "local"


def _expiry(
    requests: Sequence[Request], index: int, order: Request, column: Column, otherwise: str
) -> Expiry:
    problem = (
        f"may end the order before line {requests[index].row.line}, where it is still open; if so, "
        f"add a row that cancels it{otherwise}, pass {column.option}"
    )
    return Expiry(index, order, column.error(order.row, problem))
