"""The scrubber: walks a book in passes, and selects the next orders to rehash.

Digests are incremental, so a corrupt order that no command touches would never change a root. One
step of the walk covers a short queue, or the next 64 orders of a long one. So every step has about
the same maximum cost, and a pass reaches every order that rests throughout it.
"""

from bisect import bisect_right
from collections.abc import Mapping
from itertools import islice
from typing import final

from gossipbook.book.digest import LONGEST_FLAT_QUEUE
from gossipbook.book.level import Key, Level, RestingOrder
from gossipbook.book.order_book import OrderBook
from gossipbook.book.payload import BUY

_BELOW_ALL_RANKS = -(1 << 64)


@final
class Scrubber:
    """A position in a book: bids, then asks, each from the worst price to the best. The position
    stays valid whatever happens to the book between two steps.
    """

    def __init__(self) -> None:
        self._side, self._rank = BUY, _BELOW_ALL_RANKS
        self._next: RestingOrder | None = None
        """The order at which the current level resumes; None if the level is finished."""
        self._last_ticket = 0
        """Where the current level ended when we reached it. Later orders wait for the next pass,
        since a growing queue would otherwise hold up the walk for ever.
        """
        self.pass_count = 0

    def step(
        self, book: OrderBook, states: Mapping[Key, RestingOrder | int]
    ) -> Level | list[RestingOrder]:
        """Return the next part of the book: a short price level, or orders of a long one."""
        order = None if self._next is None else self._resume(self._next, book, states)
        if order is None:
            level = self._next_level(book)
            if level is None or level.tail is None:
                return []
            if level.count <= LONGEST_FLAT_QUEUE:
                return level
            order, self._last_ticket = level.head, level.tail.ticket
        orders: list[RestingOrder] = []
        while order is not None and len(orders) < LONGEST_FLAT_QUEUE:
            orders.append(order)
            order = order.next if order.ticket < self._last_ticket else None
        self._next = order
        return orders

    def _resume(
        self, order: RestingOrder, book: OrderBook, states: Mapping[Key, RestingOrder | int]
    ) -> RestingOrder | None:
        """Return ``order``, or if it has left, the next one of the current level, if any."""
        self._next = None
        if states.get(order.key) is order:
            return order
        level = book.halves[self._side].levels.get(self._rank)
        if level is None:
            return None
        queue = islice(level, level.count)  # corrupt links may form a cycle
        return next((later for later in queue if later.ticket >= order.ticket), None)

    def _next_level(self, book: OrderBook) -> Level | None:
        """Advance to the next price level, and return it; None if the book is empty."""
        for _ in range(3):  # the rest of this side, the other side, and the start of this one
            half = book.halves[self._side]
            place = bisect_right(half.ranks, self._rank)
            if place < len(half.ranks):
                self._rank = half.ranks[place]
                return half.levels[self._rank]
            self._side, self._rank = 1 - self._side, _BELOW_ALL_RANKS
            if self._side == BUY:
                self.pass_count += 1
        return None
