"""Tests of medians, means and shares over seeds, and of the coverage of their intervals."""

from math import comb, exp, inf, log, pi, tan
from random import Random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.repetition import distinct, soak_except

from gossipbook.experiments.intervals import estimate_share, interval_rank
from gossipbook.experiments.summary import Summary, describe_intervals, statistic_of, summarize


@pytest.mark.parametrize(
    ("count", "rank", "confidence"),
    [(1, 1, 0), (3, 1, 0.75), (5, 1, 0.9375), (6, 1, 0.9688), (10, 2, 0.9785), (100, 40, 0.9648)],
)
def test_interval_matches_the_table_of_the_sign_test(count, rank, confidence):
    assert interval_rank(count) == (rank, pytest.approx(confidence, abs=1e-4))


@pytest.mark.long
@pytest.mark.parametrize("seeds", soak_except([3, 6, 20], 6))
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


@pytest.mark.long
@pytest.mark.parametrize(
    ("draw", "true_mean", "percents"),
    [
        (lambda random: random.gauss(5, 2), 5, (95, 95, 95)),
        (lambda random: random.expovariate(1), 1, (89, 88, 92)),
        (lambda random: random.lognormvariate(0, 1), exp(0.5), (84, 82, 87)),
        (lambda random: int(random.random() < 0.05), 0.05, (14, 26, 64)),
    ],
    ids=["normal", "exponential", "lognormal", "rare outlier"],
)
def test_interval_covers_the_true_mean_as_often_as_documented(draw, true_mean, percents):
    random, trials = Random(1), 1_000
    for seeds, percent in zip((3, 6, 20), percents, strict=True):
        studies = ([draw(random) for _ in range(seeds)] for _ in range(trials))
        found = (over_seeds(study, mean=True) for study in studies)
        covered = [item for item in found if item.low <= true_mean <= item.high]
        error = (percent * (100 - percent) / trials) ** 0.5
        assert 100 * len(covered) / trials == pytest.approx(percent, abs=3 * error)


def clustered(random, share):
    """Return the share of 20 truth values, in a run whose own chance scatters widely."""
    own = random.betavariate(5 * share, 5 * (1 - share))
    return sum(random.random() < own for _ in range(20)) / 20


def failing(random, chance):
    """Return the share of a run that fails wholly with this chance, or else loses 1 % of 100."""
    return 0 if random.random() < chance else sum(random.random() < 0.99 for _ in range(100)) / 100


@pytest.mark.long
@pytest.mark.parametrize(
    ("draw", "true_share", "percents"),
    distinct(
        [
            (lambda random: clustered(random, 0.5), 0.5, (100, 100, 99)),
            (lambda random: clustered(random, 0.05), 0.05, (99, 100, 98)),
            (lambda random: failing(random, 0.1), 0.891, (100, 99, 100)),
            (lambda random: failing(random, 0.5), 0.495, (100, 98, 96)),
        ],
        in_ci=1,
    ),
    ids=["even", "rare", "some runs fail", "half of the runs fail"],
)
def test_interval_covers_the_true_share_as_often_as_documented(draw, true_share, percents):
    random, trials = Random(1), 500
    covered = []
    for seeds in (3, 6, 20):
        found = (estimate_share([draw(random) for _ in range(seeds)]) for _ in range(trials))
        covered.append(sum(item.low <= true_share <= item.high for item in found) / trials)
    assert min(covered) >= 0.95
    assert tuple(round(100 * share) for share in covered) == percents


SHARES = st.sampled_from([0, 1]) | st.floats(0, 1)


@pytest.mark.long
@settings(max_examples=200)
@given(st.lists(st.tuples(SHARES, SHARES), min_size=1, max_size=8))
@example([(1, 1)] * 5 + [(1, 0.99)])
@example([(0, 0)] * 5 + [(0, 0.01)])
def test_worse_shares_raise_neither_end_of_the_interval(pairs):
    worse, better = (estimate_share(list(map(choose, pairs))) for choose in (min, max))
    precision = 2e-12  # of the bisection
    assert worse.low <= better.low + precision and worse.high <= better.high + precision
    assert 0 <= worse.low < worse.high <= 1
    assert worse.low - precision <= worse.value <= worse.high + precision


def test_interval_of_equal_shares_allows_for_runs_that_were_not_drawn():
    """If runs have 0.9 with chance p and else 0, six have 0.9 with chance p ** 6."""
    chance = 0.025 ** (1 / 6)
    summary = over_seeds([[True] * 9 + [False]] * 6)
    assert summary[:4] == pytest.approx((0.9, 0.9 * chance, 1 - 0.1 * chance, 0.95))


def test_interval_of_two_shares_cuts_the_corners_of_a_triangle():
    """With corners at 0, a and b, the part of a triangle below t <= a is t ** 2 / (a * b)."""
    expected = (0.025 * 0.4 * 0.8) ** 0.5, 1 - (0.025 * 0.6 * 0.2) ** 0.5
    assert estimate_share([0.4, 0.8])[1:3] == pytest.approx(expected)


def test_interval_of_nearly_whole_shares_is_nearly_that_of_clopper_and_pearson():
    assert estimate_share([1 - 1e-9] * 2 + [1e-9] * 8)[1:3] == pytest.approx(
        (0.0252, 0.5561), abs=1e-4
    )


def test_mean_of_a_built_in_share_is_a_share():
    rows = [{"late_share": 0.01}, {"late_share": 0.02}]
    assert statistic_of(rows, "late_share", mean=True) == "share"
    assert statistic_of(rows, "late_share") == "median"
    assert statistic_of([{"late_share": 7}], "late_share", mean=True) == "mean"


def test_mean_of_equal_runs_claims_no_confidence():
    equal = over_seeds([0.3] * 5 + [0.1 + 0.2], mean=True)
    assert equal.confidence == 0
    assert describe_intervals([equal]) == "means of equal runs, without a confidence interval"
    assert "unknown where" in describe_intervals([equal, over_seeds([1, 2], mean=True)])


def test_description_names_each_statistic_and_rounds_as_a_percent_format_does():
    assert describe_intervals([over_seeds(range(6)), None, over_seeds([True])]) == (
        "median of the seeds' medians, with its 97 % confidence interval; "
        "mean of the seeds' shares, with its 95 % confidence interval"
    )
