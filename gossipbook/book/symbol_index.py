"""Finds the commands of one market in a family's history, so that its reads skip the others."""

from bisect import bisect_left
from collections.abc import Sequence
from typing import final

from gossipbook.book.labels import suffix_in
from gossipbook.book.outcomes import History


@final
class SymbolIndex:
    """The commands that have events in each market. It costs nothing until it is queried."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._covered = 0
        self._positions: dict[bytes, list[int]] = {}

    def positions(self, suffix: bytes, start: int, end: int) -> Sequence[int]:
        """Return the positions in ``range(start, end)`` with events in this market."""
        for position in range(self._covered, len(self._history)):
            for found in self._suffixes_at(position):
                self._positions.setdefault(found, []).append(position)
        self._covered = len(self._history)
        positions = self._positions.get(suffix, [])
        return positions[bisect_left(positions, start) : bisect_left(positions, end)]

    def roll_back(self, position: int) -> None:
        """Forget the commands from this position on. Call this before the history is truncated."""
        for undone in range(position, self._covered):
            for suffix in self._suffixes_at(undone):
                self._positions[suffix].pop()
        self._covered = min(self._covered, position)

    def _suffixes_at(self, position: int) -> set[bytes]:
        """Return a command's own market, and those whose expired orders it has removed."""
        history = self._history
        records = history.expiry_records(position)
        keys = history.command_keys[position], *history.keys[records.start : records.stop]
        return {suffix_in(history.labels.get(key, b"")) for key in keys}
