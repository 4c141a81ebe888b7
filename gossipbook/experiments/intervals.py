"""Confidence intervals for the median, the mean and the share of independent values.

Each is exact or conservative under the assumption that its function states, so the results need no
resampling, and are the same in every call.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from math import comb, cos, exp, isfinite, lgamma, log, log1p, pi, sin, sqrt, tan
from statistics import fmean, median, stdev
from typing import NamedTuple

WANTED_CONFIDENCE = 0.95


class Estimate(NamedTuple):
    """A statistic, and an interval that encloses its true value with the given probability."""

    value: float
    low: float
    high: float
    confidence: float


def estimate_median(values: Sequence[float]) -> Estimate:
    """Return the median, between two order statistics. This assumes no distribution."""
    ordered = sorted(values)
    rank, confidence = interval_rank(len(values))
    return Estimate(median(ordered), ordered[rank - 1], ordered[-rank], confidence)


def estimate_mean(values: Sequence[float]) -> Estimate:
    """Return the mean, with Student's t interval. This assumes a normal distribution."""
    mean = fmean(values)
    if len(values) == 1:
        return Estimate(mean, mean, mean, 0.0)
    if not isfinite(mean):
        return Estimate(mean, mean, mean, WANTED_CONFIDENCE)
    margin = _student_t(len(values) - 1) * stdev(values) / sqrt(len(values))
    return Estimate(mean, mean - margin, mean + margin, WANTED_CONFIDENCE)


def estimate_share(shares: Sequence[float]) -> Estimate:
    """Return the mean of shares. If each is 0 or 1, it has Clopper and Pearson's interval, which
    never has less than its confidence. Otherwise it has that of a mean, within 0 to 1.
    """
    if not set(shares) <= {0, 1}:
        mean = estimate_mean(shares)
        return mean._replace(low=max(0.0, mean.low), high=min(1.0, mean.high))
    count = len(shares)
    hits = shares.count(1)
    low, high = _lowest_share(hits, count), 1 - _lowest_share(count - hits, count)
    return Estimate(hits / count, low, high, WANTED_CONFIDENCE)


def interval_rank(count: int) -> tuple[int, float]:
    """Return the rank from either end that bounds the narrowest interval with 95 % confidence, and
    its exact confidence. With fewer than six values, even their whole range has less.
    """
    outcomes = 2**count  # each value falls above or below the true median
    rank = 1
    misses = 2  # the outcomes in which the interval misses it: all are above, or all below
    while True:
        misses_if_narrower = misses + 2 * comb(count, rank)
        if 1 - misses_if_narrower / outcomes < WANTED_CONFIDENCE:
            return rank, 1 - misses / outcomes
        rank += 1
        misses = misses_if_narrower


@cache
def _student_t(freedom: int) -> float:
    """Return the bound that Student's t keeps with the wanted confidence, in either direction."""

    def probability(angle: float) -> float:
        """Integrate the density, which is a power of the cosine if t = √freedom · tan(angle)."""
        is_odd = freedom % 2 == 1
        total = 2 * angle / pi if is_odd else 0.0
        term = 2 * sin(angle) * cos(angle) / pi if is_odd else sin(angle)
        for power in range(3 if is_odd else 2, freedom + 1, 2):
            total += term
            term *= cos(angle) ** 2 * (power - 1) / power
        return total

    return sqrt(freedom) * tan(_solve(probability, WANTED_CONFIDENCE, below=pi / 2))


@cache
def _lowest_share(hits: int, count: int) -> float:
    """Return the share at which at least ``hits`` of ``count`` are as rare as one tail may be."""

    def probability(share: float) -> float:
        return sum(_binomial(more, count, share) for more in range(hits, count + 1))

    return _solve(probability, (1 - WANTED_CONFIDENCE) / 2, below=1) if hits else 0.0


def _binomial(hits: int, count: int, share: float) -> float:
    """Return the probability of exactly ``hits``, by logarithms, since the factors overflow."""
    ways = lgamma(count + 1) - lgamma(hits + 1) - lgamma(count - hits + 1)
    return exp(ways + hits * log(share) + (count - hits) * log1p(-share))


def _solve(rising: Callable[[float], float], wanted: float, *, below: float) -> float:
    """Return the positive argument at which a function has the wanted value, by bisection."""
    low, high = 0.0, below
    while high - low > 1e-12:
        middle = (low + high) / 2
        if rising(middle) < wanted:
            low = middle
        else:
            high = middle
    return high
