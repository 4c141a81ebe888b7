"""Tests of series in summaries, tables and figures: runs are matched by their x values."""

from math import inf
from types import SimpleNamespace

import pytest
from support.bench_rows import row

from gossipbook.errors import UsageError
from gossipbook.experiments import Results
from gossipbook.experiments.scenario import Scenario
from gossipbook.experiments.show import print_table, view_of

UNEVEN = [
    row(seed=1, peers=2, slot=[3, 1, 2], volume=[30, 10, 20], total=60),
    row(seed=2, peers=2, slot=[2, 3, 3, 3, 9], volume=[22, 40, 50, 60, None], total=172),
]


def results(rows, **show):
    scenario = Scenario("study", "", "simulated", {}, show=show)
    return Results(scenario, SimpleNamespace(latest=lambda **_: rows))


def test_summary_is_by_x_value_and_a_run_that_repeats_one_has_one_vote():
    lines = results(UNEVEN).summary("volume", x="slot", mean=True)
    found = [(line["slot"], line["mean"], line["runs"], line["samples"]) for line in lines]
    assert found == [(1, 10, 1, 1), (2, 21, 2, 2), (3, 40, 2, 4), (9, None, 0, 0)]


def test_each_combination_has_its_own_series_and_a_run_may_lack_it():
    rows = [row(peers=peers, slot=[peers], up=[True]) for peers in (3, 2)] + [row(peers=2)]
    lines = results(rows).summary("up", x="slot")
    assert [(line["peers"], line["slot"], line["share"]) for line in lines] == [
        (2, 2, 1),
        (3, 3, 1),
    ]


@pytest.mark.parametrize(("last", "is_cut"), [(1.0, True), (1.5, False)])
def test_band_ends_at_0_and_1_only_if_the_whole_series_does(last, is_cut):
    rows = [row(seed=1, t=[0, 1], part=[0.1, last]), row(seed=2, t=[0, 1], part=[0.9, 0.8])]
    first, _ = results(rows).summary("part", x="t", mean=True)
    shown = view_of(rows, {"x": "t", "mean": True}).summarize_series(rows, "part")[0]
    assert (first["low"], first["high"]) == (shown.low, shown.high)
    assert ((shown.low, shown.high) == (0, 1)) == is_cut


@pytest.mark.parametrize(
    ("measures", "message"),
    [
        ({"slot": [1, 2], "volume": [1]}, "seed 3, it is a list of 1, and 'slot' is a list of 2"),
        ({"slot": [1], "volume": 1}, "seed 3, it is no list"),
        ({"volume": [1]}, "'slot' is a list of 0"),
        ({"slot": 1, "volume": [1]}, "'slot' is 1 in a run with seed 3"),
        ({"slot": [None], "volume": [1]}, "NaN or infinity"),
        ({"slot": [inf], "volume": [1]}, "NaN or infinity"),
    ],
)
def test_samples_without_their_x_values_are_refused(measures, message):
    found = results([*UNEVEN, row(seed=3, peers=2, **measures)])
    with pytest.raises(UsageError, match=message):
        found.summary("volume", x="slot")
    with pytest.raises(UsageError, match=message):
        found.figure(x="slot", y="volume")


def test_summary_refuses_an_x_that_is_no_list_or_that_a_field_would_overwrite():
    with pytest.raises(UsageError, match="use one of slot, volume"):
        results(UNEVEN).summary("volume", x="peers")
    with pytest.raises(UsageError, match="also a field"):
        results([row(runs=[1], volume=[1])]).summary("volume", x="runs")


def test_infinities_of_both_signs_have_no_mean_but_may_have_a_median():
    found = results([row(slot=[1, 1, 1], gain=[-inf, 5, inf], wild=[-inf, None, inf])])
    assert found.summary("gain", x="slot")[0]["median"] == 5
    for name, mean in (("gain", True), ("wild", False)):
        with pytest.raises(UsageError, match="both signs"):
            found.summary(name, x="slot", mean=mean)


def printed(rows, wanted, capsys):
    print_table(view_of(rows, wanted), rows)
    lines = capsys.readouterr().out.splitlines()
    return [" ".join(line.split()) for line in lines if line and "confidence" not in line]


def test_table_has_a_line_for_each_x_value_and_other_measures_apart(capsys):
    assert printed(UNEVEN, {"x": "slot", "table": ["total", "volume"]}, capsys) == [
        "slot volume runs",
        "1 10 1 of 2",
        "2 21 (20-22) 2",
        "3 40 (30-50) 2",
        "9 - 1 of 2",
        "total runs",
        "116 (60-172) 2",
    ]


def test_settings_get_their_own_lines_even_if_their_x_values_differ():
    rows = [row(peers=peers, slot=[1, peers], volume=[1, 2]) for peers in (2, 3)]
    assert view_of(rows, {"x": "slot"}).by == ["peers"]


def test_commits_are_compared_at_equal_x_values(capsys):
    rows = [row(slot=[1, 2], volume=[1, 6]), row(commit="old", slot=[2, 3], volume=[3, 1])]
    assert printed(rows, {"x": "slot"}, capsys)[1:3] == ["new 1 1 x- 1", "new 2 6 x2.00 1"]


@pytest.mark.long
def test_figure_is_by_x_value_and_shows_lone_and_infinite_values():
    pytest.importorskip("matplotlib")
    rows = [*UNEVEN, row(seed=3, peers=2, slot=[10, 11], volume=[7, inf])]
    figure = results(rows).figure(x="slot", y="volume", mean=True)
    curve, *_, arrow = figure.axes[0].lines
    assert curve.get_xydata()[[0, 1, 2, 4]].tolist() == [[1, 10], [2, 21], [3, 40], [10, 7]]
    assert curve.get_markevery() == [4] and curve.get_marker()
    assert (arrow.get_marker(), list(arrow.get_xdata())) == ("^", [11])
    (band,) = figure.axes[0].collections[0].get_paths()
    assert set(band.vertices[:, 0]) == {2, 3}, "one run has no interval"
    assert figure.axes[0].get_xlim()[1] > 11
    assert "only in some of the runs" in " ".join(figure.get_supxlabel().split())


@pytest.mark.long
@pytest.mark.parametrize(("x", "marked"), [("second", [" split"]), ("slot", [])])
def test_only_events_of_all_runs_are_marked_and_only_on_an_axis_of_seconds(x, marked):
    pytest.importorskip("matplotlib")
    events = {"at__0__s": 1, "at__0__do": "split", "at__1__do": "heal"}
    rows = [row(**events, at__1__s=s, volume=[1, 2], **{x: [0, 4]}) for s in (2, 3)]
    (panel,) = results(rows).figure(x=x).axes
    assert [text.get_text() for text in panel.texts] == marked


def test_summary_and_table_tell_a_truth_value_from_the_equal_number(capsys):
    limits = [False, 0, 0.0, [True], [1]]
    rows = [row(params__limit=limit, total=total) for total, limit in enumerate(limits)]
    found = [(line["params.limit"], line["median"]) for line in results(rows).summary("total")]
    assert str(found) == "[(0, 1.5), (False, 0), ((True,), 3), ((1,), 4)]"
    print_table(view_of(rows, {"y": "total"}), rows)
    lines = capsys.readouterr().out.splitlines()[1:5]
    assert [line.split()[0] for line in lines] == ["0", "False", "[True]", "[1]"]
