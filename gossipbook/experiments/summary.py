"""The statistics of a measure over seeds: its median, with a confidence interval.

The samples of one run are correlated, so each run contributes only its median. The interval lies
between two order statistics of these, and assumes no distribution. A censored sample is infinite.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import comb, inf
from statistics import median
from typing import Any, NamedTuple

WANTED_CONFIDENCE = 0.95


class Summary(NamedTuple):
    """The median of the runs' medians, its interval, and the counts that it rests on."""

    median: float
    low: float
    high: float
    confidence: float
    runs: int
    samples: int
    censored: int


def summarize(rows: Sequence[dict[str, Any]], name: str) -> Summary | None:
    """Summarize a measure over runs with equal settings. Return None if it has no sample."""
    runs = [samples for row in rows if (samples := pooled([row], name))]
    if not runs:
        return None
    medians = sorted(map(median, runs))
    rank, confidence = interval_rank(len(runs))
    counts = len(runs), sum(map(len, runs)), sum(samples.count(inf) for samples in runs)
    return Summary(median(medians), medians[rank - 1], medians[-rank], confidence, *counts)


def interval_rank(count: int) -> tuple[int, float]:
    """Return the rank from either end that bounds the narrowest interval with 95 % confidence, and
    its exact confidence. With fewer than six values, even their whole range has less.
    """
    rank, misses = 1, 2  # of the 2 ** count ways in which the values fall around the true median
    while 1 - (more := misses + 2 * comb(count, rank)) / 2**count >= WANTED_CONFIDENCE:
        rank, misses = rank + 1, more
    return rank, 1 - misses / 2**count


def describe_intervals(summaries: Iterable[Summary | None]) -> str:
    """Say what the summaries' values and intervals are."""
    percents = sorted(int(100 * item.confidence) for item in summaries if item and item.runs > 1)
    if not percents:
        return "medians of one run, without a confidence interval"
    level = " to ".join(map(str, dict.fromkeys([percents[0], percents[-1]])))
    return f"median of the seeds' medians, with its {level} % confidence interval"


def median_or_none(values: Iterable[float | None]) -> float | None:
    """Return the median of the values that are not None, or None if there are none."""
    present = [value for value in values if value is not None]
    return median(present) if present else None


def pooled(rows: Iterable[dict[str, Any]], name: str) -> list[Any]:
    """Return a measure's values from all rows, with lists flattened and None omitted."""
    values = (row.get(name) for row in rows)
    lists = (value if isinstance(value, list) else [value] for value in values)
    return [value for items in lists for value in items if value is not None]
