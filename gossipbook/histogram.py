"""Histograms with fixed bucket bounds.

A ``Histogram`` records each value with one binary search. A ``Distribution`` is an immutable
snapshot of one. The bounds never change, so earlier counts can be subtracted from later ones.
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass

__all__ = ["Distribution"]


@dataclass(frozen=True, slots=True)
class Distribution:
    """A snapshot of a histogram. ``counts[i]`` is the number of values above ``bounds[i - 1]`` and
    at most ``bounds[i]``. One extra, last count covers the values above all bounds.
    """

    bounds: tuple[float, ...]
    counts: tuple[int, ...]
    total: float
    """The sum of all values."""
    largest: float
    latest: float

    @property
    def count(self) -> int:
        """The number of values."""
        return sum(self.counts)

    @property
    def mean(self) -> float:
        """The mean of the values; 0 if there are none."""
        return self.total / self.count if self.count else 0.0

    def cumulative(self) -> list[tuple[float, int]]:
        """Return (bound, number of values up to it) for each bound, in ascending order."""
        reached, pairs = 0, []
        for bound, count in zip(self.bounds, self.counts, strict=False):
            reached += count
            pairs.append((bound, reached))
        return pairs


class Histogram:
    """A mutable histogram. ``bounds`` are the buckets' inclusive upper bounds, ascending."""

    def __init__(self, bounds: Sequence[float]) -> None:
        assert bounds and list(bounds) == sorted(set(bounds)), f"bounds must ascend: {bounds}"
        self._bounds = tuple(bounds)
        self._counts = [0] * (len(self._bounds) + 1)
        self._total: float = 0
        self._largest: float = 0
        self._latest: float = 0

    def add(self, value: float) -> None:
        """Record one non-negative value."""
        self._counts[bisect_left(self._bounds, value)] += 1
        self._total += value
        self._latest = value
        if value > self._largest:
            self._largest = value

    def distribution(self) -> Distribution:
        """Return an immutable snapshot."""
        return Distribution(
            self._bounds, tuple(self._counts), self._total, self._largest, self._latest
        )
