"""Refuses a table whose rows may cancel or amend an order in a way that the replay does not apply.

That order would trade as if nothing had happened to it. These are the signs:

- A row without an action, and so a new order, repeats an order's id.
- A cancel or an amendment finds no order, although the file seems to have it.
- An amendment changes more than price and quantity, or may write 0 for an unchanged quantity.
- A later status of an order, which the replay skips, seems to change it.

The signs are guesses, so they never change a replay. Each error says how to remove the doubt.
"""

from collections.abc import Sequence

from gossipbook.cli.replay.table_columns import Table, id_columns
from gossipbook.cli.replay.table_numbers import Numbers
from gossipbook.cli.replay.table_rows import Column, Request, Row, columns_named
from gossipbook.cli.replay.table_words import (
    FIX_EVENT_NAMES,
    is_absent,
    is_blank,
    is_outcome,
    status_action,
)
from gossipbook.errors import UsageError

_SAY_ACTION = "to say what a row means, write new, cancel or amend in a column 'action'"


def refuse_hidden_changes(table: Table, requests: Sequence[Request], numbers: Numbers) -> None:
    """Raise UsageError at the first sign. The requests include the skipped ones."""
    by_symbol: dict[str, list[Request]] = {}
    for request in requests:
        by_symbol.setdefault(request.symbol, []).append(request)
    _refuse_lost_changes(table, requests)
    events = [column for column in table.ignored if columns_named([column.head], FIX_EVENT_NAMES)]
    for of_symbol in by_symbol.values():
        for column in id_columns(table):
            _refuse_repeated_ids(of_symbol, column)
        _refuse_doubtful_amendments(table, of_symbol, numbers)
        _refuse_changed_statuses(table, of_symbol, events, numbers)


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


def _refuse_doubtful_amendments(
    table: Table, requests: Sequence[Request], numbers: Numbers
) -> None:
    """Refuse an amendment to another side or kind of order, or to a new price for no quantity."""
    placed: dict[str, Request] = {}
    priced: dict[str, Row] = {}
    for request in requests:
        row, _, order_id, action, _ = request
        if action == "new":
            placed[order_id], priced[order_id] = request, row
        if action != "amend":
            continue
        for column, meanings, _ in table.words:
            for role, value in (meanings[column.text(row)] or {}).items():
                is_term = role in ("side", "type", "tif")
                if is_term and value not in ("limit", "gtc", placed[order_id].traits.get(role)):
                    problem = "differs from the order, and only its amounts can be amended"
                    raise column.error(row, f"{problem}; cancel it, and place a new one")
        if is_blank(table.price.text(row)):
            continue
        quantity = table.quantity.text(row)
        is_zero = is_absent(quantity) and not is_blank(quantity)
        if is_zero and not numbers.is_equal(table.price, row, priced[order_id]):
            problem = "may remove the order, or keep its quantity at the new price"
            raise table.quantity.error(row, f"{problem}; write cancel, or leave the cell empty")
        priced[order_id] = row


def _refuse_lost_changes(table: Table, requests: Sequence[Request]) -> None:
    """Refuse a cancel or an amendment that finds no order, if it may mean one of the file."""
    orders: dict[tuple[str, str], Row] = {}
    for row, symbol, order_id, action, _ in requests:
        if action == "new":  # a row without a symbol may mean an order of any
            orders[symbol, order_id] = orders["", order_id] = row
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


def _refuse_changed_statuses(
    table: Table, requests: Sequence[Request], events: Sequence[Column], numbers: Numbers
) -> None:
    """Refuse a skipped status that FIX marks as a change, or that is open with other amounts."""
    if table.status is None:
        return
    stated: dict[str, dict[Column, Row]] = {}  # the latest row with each amount of an order
    for row, _, order_id, action, _ in requests:
        amounts = [
            column for column in (table.price, table.quantity) if not is_blank(column.text(row))
        ]
        status = table.status.text(row)
        if action == "cancel":
            stated.pop(order_id, None)
        elif action in ("new", "amend"):
            stated.setdefault(order_id, {}).update(dict.fromkeys(amounts, row))
        elif action == "fill" and order_id in stated:
            for column in events:
                if status_action(column.text(row)) in ("amend", "cancel"):
                    raise column.error(row, f"changes the order; write it in column {table.status}")
            if is_outcome(status):  # a fill explains a smaller quantity
                stated[order_id].pop(table.quantity, None)
            for column, before in stated[order_id].items():
                is_open = status_action(status) == "new" and column in amounts
                if is_open and not numbers.is_equal(column, row, before):
                    remedy = f"write replaced in column {table.status}, or remove the row"
                    raise column.error(row, f"may amend the order; {remedy}")
