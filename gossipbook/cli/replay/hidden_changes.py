"""Refuses a table whose rows may cancel or amend an order in a way that the replay does not apply.

That order would trade as if nothing had happened to it. These are the signs:

- A row without an action, and so a new order, repeats an order's id.
- A row without an id repeats a reference.
- A cancel or an amendment finds no order, although the file seems to have it.
- An amendment changes more than price and quantity, or may write 0 for an unchanged quantity.
- A status that the replay skips or overrules seems to change an order.

The signs are guesses, so they never change a replay. Each error says how to remove the doubt.
"""

from collections.abc import Sequence
from itertools import product

from gossipbook.cli.replay.table_columns import Table
from gossipbook.cli.replay.table_numbers import Numbers
from gossipbook.cli.replay.table_rows import Column, Request, Row, is_blank
from gossipbook.cli.replay.table_words import (
    is_absent,
    is_outcome,
    is_rejection,
    status_action,
)
from gossipbook.errors import UsageError


def refuse_hidden_changes(table: Table, requests: Sequence[Request], numbers: Numbers) -> None:
    """Raise UsageError at the first sign. The requests include the skipped ones."""
    _refuse_lost_changes(table, requests)
    for ids in table.columns["id"]:
        _refuse_repeated_ids(requests, ids)
    _refuse_doubtful_amendments(table, requests, numbers)
    for status in table.columns["status"]:
        if status == table.status:
            _refuse_changed_statuses(table, requests, numbers)
        else:
            _refuse_overruled_status(table, requests, status)


def refuse_repeated_references(table: Table) -> None:
    """Raise UsageError if a reference may be all that joins the rows of an order."""
    for column in table.columns["reference"]:
        first_rows: dict[str, Row] = {}
        for row in table.rows:
            first = first_rows.setdefault(column.text(row), row)
            if first != row and not is_absent(column.text(row)) and not table.text("id", row):
                raise column.error(
                    row,
                    f"repeats line {first.line}, and may be the id of its order. If it is, pass "
                    f"{column.declaration('id')}, and otherwise {column.option}",
                )


def _refuse_repeated_ids(requests: Sequence[Request], ids: Column) -> None:
    """Refuse a row without an action that has the id of an order which is not cancelled."""
    placed: set[tuple[str, str]] = set()
    for row, symbol, _, action, traits, _ in requests:
        order = symbol, ids.text(row)
        if action == "cancel":
            placed.discard(order)
        elif action == "new" and not is_blank(ids.text(row)):
            if "action" not in traits and order in placed:
                sign = "repeats the id of an earlier order, and may cancel or amend it"
                raise ids.error(row, f"{sign}; write new, cancel or amend in a column 'action'")
            placed.add(order)


def _refuse_doubtful_amendments(
    table: Table, requests: Sequence[Request], numbers: Numbers
) -> None:
    """Refuse an amendment to another side or kind of order, or to a new price for no quantity."""
    placed: dict[tuple[str, str], Request] = {}
    priced: dict[tuple[str, str], Row] = {}
    for request in requests:
        row, symbol, order_id, action, traits, _ = request
        order = symbol, order_id
        if action == "new":
            placed[order], priced[order] = request, row
        if action != "amend":
            continue
        for role in ("side", "type", "tif"):
            if traits.get(role) not in (None, "limit", "gtc", placed[order].traits.get(role)):
                problem = f"only an order's amounts can be amended, not its {role}"
                raise UsageError(f"{row.where}: {problem}; cancel it, and place a new one")
        if not is_blank(table.price.text(row)):
            quantity = table.quantity.text(row)
            is_zero = is_absent(quantity) and not is_blank(quantity)
            if is_zero and not numbers.is_equal(table.price, row, priced[order]):
                problem = "may remove the order, or keep its quantity at the new price"
                raise table.quantity.error(row, f"{problem}; write cancel, or leave the cell empty")
            priced[order] = row


def _refuse_changed_statuses(table: Table, requests: Sequence[Request], numbers: Numbers) -> None:
    """Refuse a skipped status that is open with other amounts than its order."""
    stated: dict[tuple[str, str], dict[Column, Row]] = {}  # the latest row with each amount
    for row, symbol, order_id, action, *_ in requests:
        amounts = {at: row for at in (table.price, table.quantity) if not is_blank(at.text(row))}
        status = table.status.text(row) if table.status else ""
        own = stated.setdefault((symbol, order_id), {})
        if action == "cancel":
            own.clear()
        elif action in ("new", "amend"):
            own.update(amounts)
        elif is_outcome(status):  # a fill explains a smaller quantity
            own.pop(table.quantity, None)
        elif status_action(status) == "new":
            for column in sorted(own.keys() & amounts):
                if not numbers.is_equal(column, row, own[column]):
                    remedy = f"write replaced in column {table.status}, or remove the row"
                    raise column.error(row, f"may amend the order; {remedy}")


def _refuse_lost_changes(table: Table, requests: Sequence[Request]) -> None:
    """Refuse a cancel or an amendment that finds no order, if it may mean one of the file."""
    keys = table.columns["id"] + table.columns["reference"]
    orders: dict[tuple[Column, str, str], Row] = {}
    for (row, symbol, _, action, *_), ids in product(requests, keys):
        if action == "new" and not is_blank(text := ids.text(row)):
            orders[ids, symbol, text] = orders[ids, "", text] = row  # no symbol may mean any
    own_ids = table.columns["id"][:1]
    pairs = [*zip(keys, keys, strict=True), *product(table.columns["reference"], own_ids)]
    for row, symbol, order_id, action, *_ in requests:
        if action != "unplaced":
            continue
        for ids, target in pairs:
            if order := orders.get((target, symbol, ids.text(row))):
                problem = f"finds no order to change, although line {order.line} places one"
                remedy = "put the oldest row first, or remove this one"
                if ids != target:
                    remedy = f"write the order's id in column {target}, or pass {ids.option}"
                elif ids not in own_ids:
                    remedy = f"to find orders by this column, pass {ids.declaration('id')}"
                raise ids.error(row, f"{problem}; {remedy}")
        if not order_id and table.status is None:  # with a status, the row is the whole order
            raise UsageError(
                f"{row.where}: this cancel or amendment names no order; write the order's id in a "
                "column 'id', or remove the row"
            )


def _refuse_overruled_status(table: Table, requests: Sequence[Request], column: Column) -> None:
    """Refuse a change that is reported only by a status beside the action or the first status."""
    done = {(request.symbol, request.id, request.action) for request in requests}
    for request in requests:
        text = column.text(request.row)
        change = status_action(text)
        if request.is_replayed:
            order = request.symbol, request.id
            is_missing = done.isdisjoint([(*order, "cancel"), (*order, change)])
            is_change = change in ("amend", "cancel") and request.may_rest
            is_lost = is_rejection(text) or (is_change and is_missing)
        else:
            is_skipped = table.status is not None and request.action == "fill"
            is_lost = is_skipped and change in ("amend", "cancel")
        if is_lost:
            problem = "contradicts the column that says what this row does; correct one of them"
            raise column.error(request.row, f"{problem}, or pass {column.option}")
