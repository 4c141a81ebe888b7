"""Refuses a table in which an ignored column may say what a row means.

A row is a new order unless something says otherwise. So a cancel that is marked only in an ignored
column would be placed, and could trade. Each row that is about to be placed must pass two checks,
which do not depend on that column's name:

- no ignored cell names a cancel or a rejection;
- if the row repeats an order's id, its ignored cells repeat that order's too. This finds any code
  and any language.

An amendment must pass the first check, since its order would stay open. Other rows need none.
"""

import re
from collections.abc import Sequence
from functools import cache
from itertools import pairwise

from gossipbook.cli.replay.table_columns import Table
from gossipbook.cli.replay.table_rows import Column, Request, Row, spelling
from gossipbook.cli.replay.table_words import is_blank, names_cancel
from gossipbook.errors import UsageError

_ORDER_ID = re.compile("(cl|client|exchange)?ord(er)?(id|hash|ref|reference|no|number|uu?id)|oid")
"""The heads of further columns that identify an order, besides the one that the replay uses."""
_MONTH = "(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}"
_DATE = rf"(\d{{1,4}}|{_MONTH})[ /.-](\d\d?|{_MONTH}),?[ /.-]\d{{2,4}}|20\d{{6}}"
_CLOCK = r"\d\d?(:\d\d){1,2}([.,]\d+)? ?(z|utc|[ap]m|[+-][\d:]+)?"
_TIME = re.compile(f"({_DATE})([t ,-]+{_CLOCK})?|{_CLOCK}", re.IGNORECASE)
_NUMBER = re.compile(r"[0-9]{1,30}([.,][0-9]+)?")
_ZERO = re.compile("0([.,]0*)?")
LEAST_TIMESTAMP = 10**9
"""The seconds from 1970 to 2001. No code is that large."""


def refuse_hidden_meanings(table: Table, requests: Sequence[Request]) -> None:
    """Raise UsageError for a cell of an ignored column that may give a row another meaning.

    The requests are those of one symbol.
    """
    if not table.ignored:
        return
    _refuse_named_cancels(table, requests)
    id_columns = [column for column in table.ignored if _ORDER_ID.fullmatch(spelling(column.head))]
    for ids in filter(None, (table.id, *id_columns)):
        _refuse_repeated_ids(table, requests, ids)


def _refuse_named_cancels(table: Table, requests: Sequence[Request]) -> None:
    """Allow such a cell only if it tells how an order ends, and the replay ends it too."""
    cancelled_later: set[str] = set()
    error = None
    for request in reversed(requests):  # so the earliest error remains
        if request.action == "cancel":
            cancelled_later.add(request.id)
            continue
        is_new = request.action == "new"
        if is_new:
            ends_at_once = request.says_new and request.never_rests
        else:
            ends_at_once = bool(_ZERO.fullmatch(table.quantity.text(request.row)))
        ends = ends_at_once or request.id in cancelled_later
        if is_new:
            cancelled_later.discard(request.id)
        for column in table.ignored:
            text = column.text(request.row).lower()
            if not names_cancel(column.head, text):
                continue
            is_replayed = ends or (not is_new and "replace" in text)  # as in "cancel/replace"
            if "reject" in text or not is_replayed:
                error = _error(column, request, "may mark a cancel or a rejection")
    if error:
        raise error


def _refuse_repeated_ids(table: Table, requests: Sequence[Request], ids: Column) -> None:
    """Allow an id to be used again after a cancel, or by a row whose action says that it is new."""
    is_position = cache(lambda column: _is_position(column, [item.row for item in requests], ids))
    placed: dict[str, Row] = {}
    for request in requests:
        row, order_id = request.row, ids.text(request.row)
        if request.action == "cancel":
            placed.pop(order_id, None)
        if request.action != "new" or is_blank(order_id):
            continue
        first = placed.setdefault(order_id, row)
        if first is row or request.says_new:
            continue
        for column in table.ignored:
            before = column.text(first)
            if column.text(row) != before and not is_position(column):
                problem = f"differs from {before[:40]!r} in line {first.line}"
                raise _error(column, request, f"{problem}, which has the same id {order_id[:40]!r}")


def _is_position(column: Column, rows: Sequence[Row], ids: Column) -> bool:
    """Return whether a column only says when each row occurred, as a time or a sequence number."""
    texts = list(map(column.text, rows))
    if all(map(_TIME.fullmatch, texts)):
        return True
    if not all(map(_NUMBER.fullmatch, texts)):
        return False
    numbers = [float(text.replace(",", ".")) for text in texts]
    if min(numbers) >= LEAST_TIMESTAMP:
        return True
    # The codes of a single order's events can ascend too, but those of two orders repeat.
    is_ascending = all(earlier < later for earlier, later in pairwise(numbers))
    return is_ascending and len(set(map(ids.text, rows))) > 1


def _error(column: Column, request: Request, problem: str) -> UsageError:
    kind = "a new order" if request.action == "new" else "an amendment"
    return column.error(
        request.row,
        f"{problem}, but the row would be replayed as {kind}; write new, cancel or amend in a "
        "column 'action', or remove this column if it does not say what a row means",
    )
