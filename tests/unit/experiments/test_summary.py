"""Tests of medians over seeds, and of the coverage of their confidence intervals."""

from math import inf, log
from random import Random

import pytest

from gossipbook.experiments.summary import Summary, interval_rank, summarize


@pytest.mark.parametrize(
    ("count", "rank", "confidence"),
    [(1, 1, 0), (3, 1, 0.75), (5, 1, 0.9375), (6, 1, 0.9688), (10, 2, 0.9785), (100, 40, 0.9648)],
)
def test_interval_matches_the_table_of_the_sign_test(count, rank, confidence):
    assert interval_rank(count) == (rank, pytest.approx(confidence, abs=1e-4))


@pytest.mark.long
@pytest.mark.parametrize("seeds", [3, 6, 20])
@pytest.mark.parametrize("observed_s", [inf, 1.0])
def test_interval_covers_the_true_median_as_often_as_it_states(seeds, observed_s):
    """Each run has an exponential delay, whose median is ln 2, and samples that share it."""
    random, trials, covered = Random(seeds), 3_000, 0
    for _ in range(trials):
        delays = [random.expovariate(1) for _ in range(seeds)]
        runs = [[delay * factor for factor in (0.9, 1, 1.1)] for delay in delays]
        rows = [{"s": [time if time < observed_s else inf for time in run]} for run in runs]
        summary = summarize(rows, "s")
        covered += summary.low <= log(2) <= summary.high
    error = (summary.confidence * (1 - summary.confidence) / trials) ** 0.5
    assert covered / trials == pytest.approx(summary.confidence, abs=3 * error)


def test_each_run_has_one_vote_and_censored_samples_count():
    rows = [{"s": [1] * 9}, {"s": [2, 3, inf]}, {"s": inf}, {"s": None}, {}]
    assert summarize(rows, "s") == Summary(3, 1, inf, 0.75, runs=3, samples=13, censored=2)
