"""One author's orders that are open in final history, and the sum of their lots on each side.

Every change to an order leaves a record in the history. So an update visits only the orders that
newly final commands have placed or changed, and those that have expired. It happens when the sums
are read, and costs the matching loop nothing.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from typing import NamedTuple, final

from gossipbook.book.labels import suffix_in
from gossipbook.book.level import Key, RestingOrder, book_sort_key
from gossipbook.book.outcomes import History

FinalState = Callable[[Key], RestingOrder | int | None]
"""Returns an order's state as of the last final command."""


class _Open(NamedTuple):
    side: int
    lots: int
    expires_ms: int


@final
class FinalOrders:
    """An author's open orders as of the last final command. An order that leaves never returns."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._covered = 0  # the commands before this position are counted
        self._resting: dict[Key, tuple[int, int, int]] = {}  # with their `book_sort_key`
        self._open: dict[Key, _Open] = {}
        self._expiries: list[tuple[int, Key]] = []  # a heap, which may hold stale items
        self.lots = [0, 0]
        """The remaining lots of the open orders, by side."""

    def open_keys(self) -> list[Key]:
        """Return the keys of the open orders, best prices first."""
        return sorted(self._open, key=self._resting.__getitem__)

    def lots_in(self, suffix: bytes) -> list[int]:
        """Return `lots` for one market of a family."""
        lots = [0, 0]
        for key, order in self._open.items():
            if suffix_in(self._history.labels[key]) == suffix:
                lots[order.side] += order.lots
        return lots

    def side_of(self, key: Key) -> int | None:
        """Return the side of an open order; None for any other key."""
        order = self._open.get(key)
        return None if order is None else order.side

    def update(self, positions: Sequence[int], state_of: FinalState, final_ms: int) -> None:
        """Count the commands that have become final, and the expiries up to `final_ms`. The
        author's orders are at these `positions` in the history.
        """
        history, start, end = self._history, self._covered, self._history.final
        placed = positions[bisect_left(positions, start) : bisect_left(positions, end)]
        recorded = history.keys[history.first_record(start) : history.first_record(end)]
        keys = dict.fromkeys(key for key in recorded if key in self._resting)
        keys |= dict.fromkeys(history.command_keys[position] for position in placed)
        for key in keys:
            self._set(key, state_of(key))
        self._covered = end
        self._remove_expired(final_ms)

    def _set(self, key: Key, state: RestingOrder | int | None) -> None:
        earlier = self._remove(key)
        if not isinstance(state, RestingOrder):
            self._resting.pop(key, None)
            return
        self._resting[key] = book_sort_key(state)
        order = self._open[key] = _Open(state.level.side, state.remaining, state.expires_ms)
        self.lots[order.side] += order.lots
        if order.expires_ms and (earlier is None or earlier.expires_ms != order.expires_ms):
            heappush(self._expiries, (order.expires_ms, key))

    def _remove_expired(self, final_ms: int) -> None:
        while self._expiries and self._expiries[0][0] <= final_ms:
            expires_ms, key = heappop(self._expiries)
            if key in self._open and self._open[key].expires_ms == expires_ms:
                self._remove(key)

    def _remove(self, key: Key) -> _Open | None:
        order = self._open.pop(key, None)
        if order is not None:
            self.lots[order.side] -= order.lots
        return order
