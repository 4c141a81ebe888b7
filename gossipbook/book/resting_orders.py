"""One author's resting orders, found without a scan of the book.

An order enters the book only when it is placed, or when a rollback undoes its removal, which has
left a record in the history. So the index collects the keys of both as candidates, and a read drops
those that do not rest. It costs the matching loop nothing.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import final

from gossipbook.book.carry_over import States
from gossipbook.book.level import Key, RestingOrder, book_sort_key
from gossipbook.book.outcomes import History
from gossipbook.identity import PeerId


@final
class RestingOrders:
    """An author's orders in the book, including those that have expired but are not yet removed."""

    def __init__(self, history: History, author: PeerId) -> None:
        self._history = history
        self._author = author
        self._covered = 0
        self._candidates: set[Key] = set()
        """A superset of the orders that rest before the command at position `_covered`."""

    def read(self, positions: Sequence[int], states: States) -> list[RestingOrder]:
        """Return the resting orders, bids before asks, best prices first. The author's orders are
        at these `positions` in the history.
        """
        history = self._history
        for position in positions[bisect_left(positions, self._covered) :]:
            self._candidates.add(history.command_keys[position])
        self._covered = len(history)
        found = map(states.get, self._candidates)
        orders = [state for state in found if type(state) is RestingOrder]
        self._candidates = {order.key for order in orders}
        return sorted(orders, key=book_sort_key)

    def roll_back(self, position: int) -> None:
        """Collect the orders that a rollback to `position` may restore. Call this before the
        history is truncated.
        """
        if position < self._covered:
            history, author = self._history, self._author
            start, end = history.first_record(position), history.first_record(self._covered)
            self._candidates.update(key for key in history.keys[start:end] if key[0] == author)
            self._covered = position
