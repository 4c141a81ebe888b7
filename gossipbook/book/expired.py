"""The orders that have expired by a reader's clock, but are still in the book.

Only a command removes an expired order from the replicated book, so a quiet market accumulates
them. Reads must leave them out without visiting them all each time. `ExpiredOrders` therefore sorts
each order once, when a read first passes its expiry, and keeps running sums over that sequence::

    sorted   a b c d e | f g          still in the expiry heap: h i j
                       ^ count(now_ms)

It only reads the book and the heap, so it cannot affect matching. The engine discards it when the
book changes.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import chain, filterfalse
from operator import attrgetter
from typing import TypeAlias, final

from gossipbook.book.holdings import cost
from gossipbook.book.level import Key, Level, RestingOrder
from gossipbook.book.order_book import OrderBook
from gossipbook.book.ranks import base_of, slice_around, suffixes_at
from gossipbook.identity import PeerId

Expiry: TypeAlias = tuple[int, Key]
"""An item of the expiry heap: the time in milliseconds, and the order's key."""

_expires_ms = attrgetter("expires_ms")

_NOTHING_RESERVED = (-1, 0)
"""The first running sum of reserves, which precedes every order."""


@final
class ExpiredOrders:
    """The expired orders of one unchanging book, at any time.

    `heap` is the engine's expiry heap. `order_at` returns the order of a heap item, or None if the
    item is stale.
    """

    def __init__(
        self,
        book: OrderBook,
        heap: Sequence[Expiry],
        order_at: Callable[[int, Key], RestingOrder | None],
    ) -> None:
        self._book = book
        self._heap = heap
        self._order_at = order_at
        self._frontier = [(heap[0], 0)] if heap else []  # unvisited items with a visited parent
        self._sorted: list[RestingOrder] = []

        # By author and side: (index in `_sorted`, the sum of the reserves up to that order).
        self._reserves: dict[tuple[PeerId, int], list[tuple[int, int]]] = {}
        self._summed_count = 0

        self._hidden: dict[Level, tuple[int, int]] = {}  # expired orders and lots
        self._hidden_count = 0
        self._empty_ranks: tuple[list[int], list[int]] = ([], [])  # by side, sorted

        self._open: dict[PeerId, tuple[int, list[RestingOrder]]] = {}  # with the count at that time

    def count(self, now_ms: int) -> int:
        """Return the number of orders that have expired by `now_ms`."""
        while self._frontier and self._frontier[0][0][0] <= now_ms:
            self._visit_next()
        return bisect_right(self._sorted, now_ms, key=_expires_ms)

    def orders(self, now_ms: int, start: int = 0) -> list[RestingOrder]:
        """Return the orders that have expired by `now_ms`, without the first `start` of them. They
        are sorted by expiry, then by key, which is how the next command will remove them.
        """
        count = self.count(now_ms)
        return self._sorted[start:count]

    def next_expiry(self, after_ms: int) -> int | None:
        """Return the earliest expiry that is later than `after_ms`, or None."""
        count = self.count(after_ms)
        while count == len(self._sorted) and self._frontier:
            self._visit_next()
        return self._sorted[count].expires_ms if count < len(self._sorted) else None

    def _visit_next(self) -> None:
        """Visit the earliest unvisited heap item, and append its order unless the item is stale or
        a duplicate.
        """
        expiry, place = heappop(self._frontier)
        for child in range(2 * place + 1, min(2 * place + 3, len(self._heap))):
            heappush(self._frontier, (self._heap[child], child))
        order = self._order_at(*expiry)
        if order is not None and not (self._sorted and self._sorted[-1] is order):
            self._sorted.append(order)

    # -- funds --------------------------------------------------------------------------------

    def reserved(self, author: PeerId, side: int, now_ms: int) -> int:
        """Return the cash (`BUY`) or lots (`SELL`) that the author's expired orders reserve."""
        count = self.count(now_ms)
        for index in range(self._summed_count, count):
            order = self._sorted[index]
            owner, _, _ = order.key
            sums = self._reserves.setdefault((owner, order.level.side), [_NOTHING_RESERVED])
            _, total = sums[-1]
            sums.append((index, total + cost(order.level.side, order.price, order.remaining)))
        self._summed_count = max(count, self._summed_count)
        sums = self._reserves.get((author, side), [_NOTHING_RESERVED])
        _, total = sums[bisect_left(sums, (count,)) - 1]
        return total

    # -- the book without the expired orders --------------------------------------------------

    def depth(
        self, side: int, levels: int, now_ms: int, suffix: bytes = b""
    ) -> list[tuple[int, int, int]]:
        """Return (price, lots, orders) of a side's best levels at `now_ms`, best first. A `suffix`
        selects one market of a family.
        """
        self._hide(self.count(now_ms))
        half = self._book.halves[side]
        found = []
        ranks, empty = half.ranks, self._empty_ranks[side]
        if suffix:
            ranks, empty = [part[slice_around(base_of(suffix), part)] for part in (ranks, empty)]
        for _, rank in zip(range(levels), _descending_without(ranks, empty), strict=False):
            level = half.levels[rank]
            orders, lots = self._hidden.get(level, (0, 0))
            found.append((level.price, level.volume - lots, level.count - orders))
        return found

    def suffixes(self, now_ms: int) -> list[bytes]:
        """Return the markets of a family in which an order is open at `now_ms`, sorted."""
        self._hide(self.count(now_ms))
        open_ranks = [
            filterfalse({*empty}.__contains__, half.ranks)
            for half, empty in zip(self._book.halves, self._empty_ranks, strict=True)
        ]
        return suffixes_at(chain(*open_ranks))

    def _hide(self, count: int) -> None:
        """Hide exactly the first `count` expired orders. The count falls if a clock steps back."""
        low, high = sorted((self._hidden_count, count))
        sign = 1 if count > self._hidden_count else -1
        for order in self._sorted[low:high]:
            level = order.level
            orders, lots = self._hidden.get(level, (0, 0))
            self._hidden[level] = orders + sign, lots + sign * order.remaining
            empty_ranks = self._empty_ranks[level.side]
            if orders + sign == level.count:
                insort(empty_ranks, level.rank)
            elif orders == level.count:
                del empty_ranks[bisect_left(empty_ranks, level.rank)]
        self._hidden_count = count

    def open_keys(
        self, author: PeerId, now_ms: int, resting_of: Callable[[PeerId], list[RestingOrder]]
    ) -> list[Key]:
        """Return the keys of those orders in `resting_of(author)` that are open at `now_ms`."""
        count = self.count(now_ms)
        cached_count, orders = self._open.get(author, (0, None))
        if orders is None or cached_count > count:  # the clock may have stepped back
            orders = resting_of(author)
        orders = [order for order in orders if not 0 < order.expires_ms <= now_ms]
        self._open[author] = count, orders
        return [order.key for order in orders]


def _descending_without(ranks: Sequence[int], omitted: Sequence[int]) -> Iterator[int]:
    """Yield the sorted `ranks` in descending order, without their sorted subset `omitted`. A run of
    omitted ranks is skipped by binary search.
    """
    end, omitted_end = len(ranks), len(omitted)

    def differs(distance: int) -> bool:
        return ranks[end - 1 - distance] != omitted[omitted_end - 1 - distance]

    while end > omitted_end:
        if omitted_end and not differs(0):
            run_length = bisect_left(range(omitted_end), True, key=differs)
            end, omitted_end = end - run_length, omitted_end - run_length
        end -= 1
        yield ranks[end]
