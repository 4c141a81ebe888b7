"""Finds the filled cells that have no effect, in the rows of a table that are replayed.

Exported tables repeat an order's side and price in its cancel. A cell that only repeats what is
replayed loses nothing, so only one that says something else counts as ignored.
"""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from gossipbook.cli.replay.ignored_columns import possible_amendments
from gossipbook.cli.replay.table_columns import Table
from gossipbook.cli.replay.table_numbers import Numbers
from gossipbook.cli.replay.table_rows import OTHER_ORDER, WHOLE_CANCEL, Column, Request, Row
from gossipbook.cli.replay.table_words import Traits, contrary_columns, is_blank, is_outcome

_AMOUNT = re.compile(r"\D{0,4}\d[\d\s.,']*\D{0,5}")
"""A number in any notation, perhaps with a currency."""


class _Order(NamedTuple):
    traits: Traits
    stated_in: dict[Column, Row]
    """The latest row that has set the price, and the quantity."""


class IgnoredCells:
    """Follows the orders of one symbol, whose rows it must be given in order."""

    def __init__(self, table: Table, requests: Sequence[Request], numbers: Numbers) -> None:
        self._table, self._numbers = table, numbers
        self._orders: dict[str, _Order] = {}
        self._possible_amendments = possible_amendments(table, requests)

    def of_new(self, order_id: str, row: Row, traits: Traits) -> Iterator[tuple[Column, str]]:
        """Yield the column of each ignored cell of a new order, and the reason."""
        table, replayed = self._table, {"type": "limit", "tif": "gtc", **traits}
        self._orders[order_id] = _Order(replayed, {table.price: row, table.quantity: row})
        for column in contrary_columns(row, table.words, replayed):
            yield column, "another column says otherwise"
        if replayed["type"] == "market" and not is_blank(table.price.text(row)):
            yield table.price, "a market order has no limit"
        if replayed["type"] == "market" and replayed["tif"] == "gtc":
            for column in contrary_columns(row, table.words, {"tif": "ioc"}):
                yield column, "a market order never rests"
        if table.status is not None and is_outcome(table.status.text(row)):
            yield table.status, "an order's first row places it, and the engine computes its trades"

    def of_change(self, order_id: str, row: Row, action: str) -> Iterator[tuple[Column, str]]:
        """Like `of_new`, for the action "cancel" or "amend"."""
        table, order = self._table, self._orders[order_id]
        for column in contrary_columns(row, table.words, {**order.traits, "action": action}):
            yield column, OTHER_ORDER
        if action == "amend":
            self._refuse_new_amounts(order, row)
        for column, reason in ((table.price, OTHER_ORDER), (table.quantity, WHOLE_CANCEL)):
            if is_blank(column.text(row)):
                continue
            if action == "amend":
                order.stated_in[column] = row
            elif not self._numbers.is_equal(column, row, order.stated_in[column]):
                yield column, reason

    def _refuse_new_amounts(self, order: _Order, row: Row) -> None:
        """Raise UsageError if an ignored cell may be the new value of an amount that is kept."""
        amounts = {"price": self._table.price, "quantity": self._table.quantity}
        for column, fields in self._possible_amendments.items():
            text = column.text(row)
            kept = [field for field in fields if self._keeps(order, amounts[field], row, text)]
            if kept and _AMOUNT.fullmatch(text):
                heads = " or ".join(str(amounts[field]) for field in kept)
                raise column.error(
                    row,
                    f"may be the amendment's new {' or '.join(kept)}; write that in column "
                    f"{heads}, and remove this column",
                )

    def _keeps(self, order: _Order, amount: Column, row: Row, ignored_text: str) -> bool:
        """Return whether a row leaves an amount as it is, although the ignored text differs."""
        before = order.stated_in[amount]
        is_unchanged = is_blank(amount.text(row)) or self._numbers.is_equal(amount, row, before)
        return is_unchanged and ignored_text != amount.text(before)
