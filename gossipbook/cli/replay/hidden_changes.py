"""Refuses a table that may cancel or amend an order in a way that the replay does not apply.

That order would trade as if nothing had happened to it. These are the signs:

- A row without an action, and so a new order, has an ignored cell that names a cancel, a rejection
  or an amendment. Or it repeats an order's id, which finds any code and any language.
- An ignored status ends a resting order, and no row cancels it.
- A cancel or an amendment finds no order, although the file seems to have it.
- A later status of an order, which the replay skips, seems to change it.

The signs are guesses, so they never change a replay. Each error says how to remove the doubt.
``IgnoredCells`` finds the amendments whose new amount is in an ignored column.
"""

import re
from collections.abc import Sequence

from gossipbook.cli.replay.table_columns import NAMES, Table, id_columns
from gossipbook.cli.replay.table_numbers import Numbers
from gossipbook.cli.replay.table_rows import Column, Request, Row, columns_named, spelling
from gossipbook.cli.replay.table_words import (
    FIX_EVENT_NAMES,
    FIX_STATUS_NAMES,
    is_blank,
    names_amendment,
    names_cancel,
    status_action,
)
from gossipbook.errors import UsageError

_ORIGINAL_ID = re.compile("orig.*id")  # FIX gives each cancel an id of its own
_SAY_ACTION = "to say what a row means, write new, cancel or amend in a column 'action'"


def refuse_hidden_changes(table: Table, requests: Sequence[Request], numbers: Numbers) -> None:
    """Raise UsageError at the first sign. The requests include the skipped ones."""
    by_symbol: dict[str, list[Request]] = {}
    for request in requests:
        by_symbol.setdefault(request.symbol, []).append(request)
        if request.is_new_by_default:
            _refuse_marked(table, request.row)
    _refuse_lost_changes(table, requests)
    ids = id_columns(table)
    statuses = _ignored_named(table, (*NAMES["status"], *FIX_STATUS_NAMES))
    events = _ignored_named(table, FIX_EVENT_NAMES)
    for of_symbol in by_symbol.values():
        for column in ids:
            _refuse_repeated_ids(of_symbol, column)
        _refuse_ended_orders(of_symbol, statuses)
        _refuse_changed_statuses(table, of_symbol, events, numbers)


def _ignored_named(table: Table, names: Sequence[str]) -> list[Column]:
    return [column for column in table.ignored if columns_named([column.head], names)]


def _refuse_marked(table: Table, row: Row) -> None:
    for column in (*table.ignored, *table.partly_read):
        text = column.text(row)
        if names_cancel(column.head, text):
            sign = "may mark a cancel or a rejection"
        elif names_amendment(text):
            sign = "may mark an amendment"
        elif column in table.partly_read and not is_blank(text):
            sign = "is an unknown action"
        else:
            continue
        raise column.error(row, f"{sign}; {_SAY_ACTION}, or remove this column")


def _refuse_repeated_ids(requests: Sequence[Request], ids: Column) -> None:
    """Refuse a row without an action that has the id of an order which is not cancelled."""
    placed: set[str] = set()
    for request in requests:
        order_id = ids.text(request.row)
        if request.action == "cancel":
            placed.discard(order_id)
        elif request.action == "new" and not is_blank(order_id):
            if request.is_new_by_default and order_id in placed:
                sign = "repeats the id of an earlier order, and may cancel or amend it"
                raise ids.error(request.row, f"{sign}; {_SAY_ACTION}")
            placed.add(order_id)


def _refuse_ended_orders(requests: Sequence[Request], statuses: Sequence[Column]) -> None:
    """Refuse an order that would rest for ever, although an ignored status says that it ended."""
    cancelled = {request.id for request in requests if request.action == "cancel"}
    for row, _, order_id, action, traits in requests:
        may_rest = traits.get("type") != "market" and traits.get("tif") not in ("ioc", "fok")
        if action not in ("new", "amend") or not may_rest or order_id in cancelled:
            continue
        for column in statuses:
            if status_action(column.text(row)) == "cancel":
                raise column.error(
                    row, "ends an order that no row cancels; add that row, or remove this column"
                )


def _refuse_lost_changes(table: Table, requests: Sequence[Request]) -> None:
    """Refuse a cancel or an amendment that finds no order, if it may mean one of the file."""
    orders: dict[tuple[str, str], Row] = {}
    for row, symbol, order_id, action, _ in requests:
        if action == "new":  # a row without a symbol may mean an order of any
            orders[symbol, order_id] = orders["", order_id] = row
    originals = [column for column in table.ignored if _ORIGINAL_ID.search(spelling(column.head))]
    for row, symbol, order_id, action, _ in requests:
        if action != "unplaced" or not orders:
            continue
        if order_id and (later := orders.get((symbol, order_id))):
            raise UsageError(
                f"{row.where}: this row cancels or amends {order_id[:60]!r} before line "
                f"{later.line} places it; put the oldest row first, or remove this one"
            )
        if not order_id and table.status is None:  # with a status, the row is the whole order
            raise UsageError(
                f"{row.where}: this cancel or amendment names no order; write the order's id in a "
                "column 'id', or remove the row"
            )
        for column in originals:
            if column.text(row) and (symbol, column.text(row)) in orders:
                raise column.error(
                    row, "may be the order that this row changes; write it in the column of ids"
                )


def _refuse_changed_statuses(
    table: Table, requests: Sequence[Request], events: Sequence[Column], numbers: Numbers
) -> None:
    """Refuse a skipped status that FIX marks as a change, or that is open at another price."""
    if table.status is None:
        return
    priced: dict[str, Row] = {}
    for row, _, order_id, action, _ in requests:
        has_price = not is_blank(table.price.text(row))
        if action == "cancel":
            priced.pop(order_id, None)
        elif action in ("new", "amend") and has_price:
            priced[order_id] = row
        elif action == "fill" and order_id in priced:
            for column in events:
                if status_action(column.text(row)) in ("amend", "cancel"):
                    raise column.error(row, f"changes the order; write it in column {table.status}")
            is_open = status_action(table.status.text(row)) == "new"
            if is_open and has_price and not numbers.is_equal(table.price, row, priced[order_id]):
                remedy = f"write replaced in column {table.status}, or remove the row"
                raise table.price.error(row, f"may amend the order; {remedy}")
