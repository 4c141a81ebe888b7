"""The statistics of a measure over seeds: its median, mean or share, with a confidence interval.

The samples of one run are correlated, so each run contributes only one value: their median, mean or
share. A censored sample is infinite.
"""

from collections.abc import Iterable, Sequence
from itertools import chain
from math import inf, isnan
from statistics import fmean, median
from typing import Any, NamedTuple

from gossipbook.experiments.intervals import estimate_mean, estimate_median, estimate_share
from gossipbook.experiments.measures import caption
from gossipbook.experiments.scenario import ScenarioError

OVER_SEEDS = {"median": estimate_median, "mean": estimate_mean, "share": estimate_share}


class Summary(NamedTuple):
    """A statistic over runs, its interval, and the counts that it rests on."""

    value: float
    low: float
    high: float
    confidence: float
    runs: int
    samples: int
    censored: int
    statistic: str


def summarize(
    rows: Sequence[dict[str, Any]], name: str, statistic: str = "median"
) -> Summary | None:
    """Summarize a measure over runs with equal settings. Return None if it has no sample."""
    runs = [samples for row in rows if (samples := pooled([row], name))]
    if not runs:
        return None
    if {inf, -inf} <= set(chain.from_iterable(runs)) and not _has_median(runs, statistic):
        raise ScenarioError(
            f"{name!r} has infinite samples of both signs, and so no {statistic}; "
            "return NaN for a sample that is unavailable"
        )
    values = [median(samples) if statistic == "median" else fmean(samples) for samples in runs]
    return Summary(
        **OVER_SEEDS[statistic](values)._asdict(),
        runs=len(runs),
        samples=sum(map(len, runs)),
        censored=sum(samples.count(inf) for samples in runs),
        statistic=statistic,
    )


def _has_median(runs: list[list[float]], statistic: str) -> bool:
    """Return whether a median is wanted, and none falls between the two infinities."""
    medians = list(map(median, runs))
    return statistic == "median" and not any(map(isnan, [*medians, median(medians)]))


def statistic_of(rows: Sequence[dict[str, Any]], name: str, *, mean: bool = False) -> str:
    """Return "share" for truth values and for the mean of a built-in share, and otherwise "mean" or
    "median".

    Pass all rows of the study, so that all its summaries of the measure are comparable.
    """
    if set(map(type, pooled(rows, name))) == {bool}:
        return "share"
    # A user's measure may have the name of a built-in share, and other values.
    if mean and caption(name).unit == "%" and stays_within_one(rows, name):
        return "share"
    return "mean" if mean else "median"


def stays_within_one(rows: Sequence[dict[str, Any]], name: str) -> bool:
    """Return whether all samples are numbers between 0 and 1. Pass all rows of the study."""
    return all(isinstance(item, int | float) and 0 <= item <= 1 for item in pooled(rows, name))


def describe_intervals(summaries: Iterable[Summary | None]) -> str:
    """Say what the summaries' values and intervals are."""
    by_statistic: dict[str, list[Summary]] = {}
    for summary in filter(None, summaries):
        by_statistic.setdefault(summary.statistic, []).append(summary)
    return "; ".join(_describe(*item) for item in by_statistic.items()) or "no samples"


def _describe(statistic: str, summaries: list[Summary]) -> str:
    percents = [round(100 * summary.confidence) for summary in summaries if summary.confidence]
    has_equal_runs = any(summary.runs > 1 and not summary.confidence for summary in summaries)
    if not percents:
        runs = "equal runs" if has_equal_runs else "one run"
        return f"{statistic}s of {runs}, without a confidence interval"
    lowest, highest = min(percents), max(percents)
    level = str(lowest) if lowest == highest else f"{lowest} to {highest}"
    over_seeds = "median" if statistic == "median" else "mean"
    text = f"{over_seeds} of the seeds' {statistic}s, with its {level} % confidence interval"
    return f"{text} (unknown where all seeds agree)" if has_equal_runs else text


def median_or_none(values: Iterable[float | None]) -> float | None:
    """Return the median of the values that are not None, or None if there are none."""
    present = [value for value in values if value is not None]
    return median(present) if present else None


def pooled(rows: Iterable[dict[str, Any]], name: str) -> list[Any]:
    """Return a measure's values from all rows, with lists flattened and None omitted."""
    values = (row.get(name) for row in rows)
    lists = (value if isinstance(value, list) else [value] for value in values)
    return [value for items in lists for value in items if value is not None]
