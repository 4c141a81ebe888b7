"""Tracks which orders were changed by tentative commands, which may still be rolled back.

An order's status is final if no tentative command has changed it. The counts cover the non-final
tail of the history and are updated incrementally, so a query costs only the changes since the
previous one.
"""

from typing import final

from gossipbook.book.level import Key, RestingOrder
from gossipbook.book.outcomes import History


@final
class TentativeRecords:
    """A count, for each order, of the changes that tentative (non-final) commands made to it."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._start = self._end = 0  # the commands that are counted
        self._counts: dict[Key, int] = {}

    def count(self, key: Key) -> int:
        """Return how often tentative commands traded with, replaced or cancelled an order.

        A trade is counted only for the maker's order, because the command that made the trade also
        placed or replaced the taker's order.
        """
        history = self._history
        end = len(history.outcomes)
        if history.final >= end:
            return 0
        if (history.final, end) != (self._start, self._end):
            self._move(history.final, end)
        return self._counts.get(key, 0)

    def roll_back(self, position: int) -> None:
        """Stop counting the commands at ``position`` and later. Call this before the history is
        truncated.
        """
        if position < self._end:
            self._move(min(position, self._start), position)

    def _move(self, start: int, end: int) -> None:
        if not self._start <= start <= self._end:
            self._counts.clear()
            self._start = self._end = start
        self._add(self._start, start, -1)
        self._add(min(end, self._end), max(end, self._end), 1 if end > self._end else -1)
        self._start, self._end = start, end

    def _add(self, start: int, end: int, sign: int) -> None:
        history, counts = self._history, self._counts
        for key in history.keys[history.first_record(start) : history.first_record(end)]:
            count = counts.get(key, 0) + sign
            if count:
                counts[key] = count
            else:
                del counts[key]


@final
class TentativeChanges:
    """An index, by order, of the tentative tail of an engine's undo journal."""

    def __init__(self, journal: list[RestingOrder]) -> None:
        self._journal = journal
        self._start = self._end = 0  # the part of the journal that is indexed
        self._places: dict[Key, list[int]] = {}

    def places(self, key: Key, start: int) -> list[int]:
        """Return the indexes of an order's changes in the journal, from index `start` on."""
        if start != self._start:
            self._places.clear()
            self._start = self._end = start
        for place, order in enumerate(self._journal[self._end :], self._end):
            self._places.setdefault(order.key, []).append(place)
        self._end = len(self._journal)
        return self._places.get(key, [])

    def roll_back(self, length: int) -> None:
        """Remove the changes from index `length` on. Call this before the journal is truncated."""
        end = max(length, self._start)
        for order in self._journal[end : self._end]:
            self._places[order.key].pop()
        self._end = min(end, self._end)
