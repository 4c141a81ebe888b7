"""Tests of medians, means and shares over seeds, and of the coverage of their intervals."""

from math import comb, exp, inf, log, pi, tan
from random import Random

import pytest

from gossipbook.experiments.intervals import interval_rank
from gossipbook.experiments.summary import Summary, describe_intervals, statistic_of, summarize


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
    assert summarize(rows, "s") == Summary(3, 1, inf, 0.75, 3, 13, 2, "median")
    assert summarize(rows, "s", "mean") == Summary(inf, inf, inf, 0.95, 3, 13, 2, "mean")
    assert summarize([{"s": [1, 1, 7]}, {"s": 5}], "s", "mean").value == 4
    assert summarize([{"s": [True, False, False, False]}, {"s": True}], "s", "share").value == 0.625


def over_seeds(values, **options):
    rows = [{"x": value} for value in values]
    return summarize(rows, "x", statistic_of(rows, "x", **options))


@pytest.mark.parametrize(
    ("count", "t"),
    [(2, tan(0.475 * pi)), (3, 4.3027), (4, 3.1824), (7, 2.4469), (30, 2.0452), (1001, 1.9623)],
)
def test_interval_of_a_mean_matches_the_table_of_students_t(count, t):
    """One value of n among zeros gives a mean and a standard error of 1."""
    summary = over_seeds([count] + [0] * (count - 1), mean=True)
    assert summary[:4] == pytest.approx((1, 1 - t, 1 + t, 0.95), abs=1e-4)


def test_mean_of_one_run_has_no_interval():
    summary = over_seeds([[1, 2, 6]], mean=True)
    assert summary[:4] == (3, 3, 3, 0)
    assert describe_intervals([summary]) == "means of one run, without a confidence interval"


@pytest.mark.parametrize(
    ("hits", "count", "low", "high"),
    [
        (0, 6, 0, 1 - 0.025 ** (1 / 6)),
        (2, 10, 0.0252, 0.5561),
        (2000, 2000, 0.025 ** (1 / 2000), 1),
    ],
)
def test_interval_of_a_share_is_that_of_clopper_and_pearson(hits, count, low, high):
    summary = over_seeds([True] * hits + [False] * (count - hits))
    assert summary[:4] == pytest.approx((hits / count, low, high, 0.95), abs=1e-4)


@pytest.mark.parametrize("seeds", [1, 3, 6, 20])
def test_interval_covers_every_true_share_at_least_as_often_as_it_states(seeds):
    found = [over_seeds([True] * hits + [False] * (seeds - hits)) for hits in range(seeds + 1)]
    for share in (step / 200 for step in range(201)):
        covering = [hits for hits, item in enumerate(found) if item.low <= share <= item.high]
        chances = (comb(seeds, k) * share**k * (1 - share) ** (seeds - k) for k in covering)
        assert sum(chances) >= 0.95


def clustered(random, share):
    """Return 20 truth values of a run whose own share scatters widely around the given one."""
    own = random.betavariate(5 * share, 5 * (1 - share))
    return [random.random() < own for _ in range(20)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("draw", "true_mean", "percents"),
    [
        (lambda random: random.gauss(5, 2), 5, (95, 95, 95)),
        (lambda random: random.expovariate(1), 1, (89, 88, 92)),
        (lambda random: random.lognormvariate(0, 1), exp(0.5), (84, 82, 87)),
        (lambda random: int(random.random() < 0.05), 0.05, (14, 26, 64)),
        (lambda random: clustered(random, 0.5), 0.5, (94, 94, 95)),
        (lambda random: clustered(random, 0.05), 0.05, (99, 86, 87)),
    ],
    ids=["normal", "exponential", "lognormal", "rare outlier", "even share", "rare share"],
)
def test_interval_covers_the_true_mean_as_often_as_the_reference_says(draw, true_mean, percents):
    random, trials = Random(1), 1_000
    for seeds, percent in zip((3, 6, 20), percents, strict=True):
        studies = ([draw(random) for _ in range(seeds)] for _ in range(trials))
        found = (over_seeds(study, mean=True) for study in studies)
        covered = [item for item in found if item.low <= true_mean <= item.high]
        error = (percent * (100 - percent) / trials) ** 0.5
        assert 100 * len(covered) / trials == pytest.approx(percent, abs=3 * error)


def test_interval_of_shares_stays_between_none_and_all():
    assert over_seeds([[True, False], [True, True]])[:3] == (0.75, 0, 1)


def test_description_names_each_statistic_and_rounds_as_a_percent_format_does():
    assert describe_intervals([over_seeds(range(6)), None, over_seeds([True])]) == (
        "median of the seeds' medians, with its 97 % confidence interval; "
        "mean of the seeds' shares, with its 95 % confidence interval"
    )
