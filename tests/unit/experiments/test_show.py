"""Tests of result tables: medians, ratios, default views, and grouping by settings."""

from math import inf
from typing import Any

import pytest
from support.bench_rows import ROWS, row

from gossipbook.experiments.measures import Caption
from gossipbook.experiments.rows import Row
from gossipbook.experiments.scenario import ScenarioError
from gossipbook.experiments.show import grouped, overridden, print_table, varied_settings, view_of


def cells(capsys: pytest.CaptureFixture[str], count: int) -> list[list[str]]:
    """Return the last ``count`` printed lines, split into cells, except that about intervals."""
    lines = capsys.readouterr().out.rstrip().splitlines()
    return [line.split() for line in lines if "confidence" not in line][-count:]


def test_table_counts_what_never_happened_and_states_its_confidence(capsys) -> None:
    rows = [row(peers=8, all_s=value) for value in ([1], [2, 2, inf], [inf], None)]
    print_table(view_of(rows, {"x": "peers", "y": ["all_s"]}), rows)
    table = capsys.readouterr().out
    assert "2 (1-never) [2 of 5 never] [in 3 of 4 runs]" in table
    assert "median of the seeds' medians, with its 75 % confidence interval" in table


def test_table_has_a_line_for_each_setting_with_median_and_range(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_table(view_of(ROWS, {"x": "peers", "y": ["all_s"]}), ROWS)
    assert cells(capsys, 4) == [
        ["0", "8", "0.82", "(0.81-0.83)", "3"],
        ["0", "16", "1.62", "(1.61-1.63)", "3"],
        ["20", "8", "0.82", "(0.81-0.83)", "3"],
        ["20", "16", "1.62", "(1.61-1.63)", "3"],
    ]


def test_row_from_before_a_switch_counts_as_having_it_off() -> None:
    older = ROWS[0]
    assert varied_settings([older, older | {"load.rest": False}]) == []
    assert varied_settings([older, older | {"load.rest": True}]) == ["load.rest"]


def test_rows_are_grouped_by_all_varied_settings_except_the_x_axis() -> None:
    assert view_of(ROWS, {"x": "peers", "y": ["all_s"]}).by == ["link.loss"]
    assert view_of(ROWS, {"x": "link.loss", "y": ["all_s"]}).by == ["peers"]
    lossless = [run for run in ROWS if not run["link.loss"]]
    assert view_of(lossless, {"x": "link.loss", "y": ["all_s"]}).x == "peers", "loss does not vary"
    tied = [run | {"follow": 100 // run["peers"]} for run in ROWS]
    assert view_of(tied, {"x": "peers", "y": ["all_s"]}).by == ["link.loss"], (
        "peers determines follow"
    )


def test_two_commits_are_compared_seed_by_seed(capsys: pytest.CaptureFixture[str]) -> None:
    pairs = [(1, 2.0, 1.0), (2, 10.0, 9.0), (3, 4.0, 2.0)]
    rows = [row(commit="new", seed=seed, peers=8, all_s=ours) for seed, _, ours in pairs]
    rows += [row(commit="old", seed=seed, peers=8, all_s=theirs) for seed, theirs, _ in pairs]
    print_table(view_of(rows, {"x": "peers", "y": ["all_s"]}), rows)
    assert cells(capsys, 3) == [
        ["new", "2", "(1-9)", "x0.50", "3"],  # of 0.5, 0.9 and 0.5
        ["old", "4", "(2-10)", "3"],
        ["x:", "new", "divided", "by", "old;", "median", "of", "the", "seeds'", "ratios"],
    ]


def test_table_shows_a_separate_ratio_for_each_compared_commit(
    capsys: pytest.CaptureFixture[str],
) -> None:
    values = {"new": 3.0, "old": 6.0, "oldest": 125.0, "absent": None}
    rows = [row(commit=commit, peers=8, all_s=value) for commit, value in values.items()]
    print_table(view_of(rows, {"y": ["all_s"]}), rows)
    assert cells(capsys, 5)[0] == ["new", "3", "x0.50", "x0.024", "x-", "1"]


def test_median_ratio_includes_seeds_whose_baseline_is_zero(
    capsys: pytest.CaptureFixture[str],
) -> None:
    pairs = [(0.0, 0.0), (2.0, 0.0), (3.0, 2.0)]  # ratios of 1, infinity and 1.5
    rows = [
        row(commit=commit, seed=seed, peers=8, all_s=pair[side])
        for side, commit in enumerate(("new", "old"))
        for seed, pair in enumerate(pairs)
    ]
    print_table(view_of(rows, {"y": ["all_s"]}), rows)
    assert cells(capsys, 3)[0] == ["new", "2", "(0-3)", "x1.50", "3"]


def test_default_view_shows_custom_measures_before_built_in_ones() -> None:
    measures = {"orders": 9, "trace": "ab", "hops": [2], "all_s": [0.1], "depth": 3}
    rows = [row(peers=peers, final_s=None, **measures) for peers in (8, 16)]
    view = view_of(rows, {})
    assert (view.x, view.y) == ("peers", [["depth"], ["all_s"]])
    assert view.table == ["depth", "all_s", "hops"]
    assert view_of(rows, {"table": ["orders"]}).y == [["orders"]]


def test_default_view_plots_list_measures_against_the_varied_setting() -> None:
    rows = [row(link__loss=loss, all_s=[0.1, 0.2]) for loss in (0.0, 0.2)]
    assert view_of(rows, {}).x == "link.loss"
    assert view_of(rows[:1], {}).x == "", "a distribution"


def test_default_view_outside_the_simulator_shows_the_first_measures() -> None:
    view = view_of([row(world="engine", late_by=1, messages_per_s=9.0, reports_sha256="ab")], {})
    assert (view.x, view.y, view.table) == ("commit", [["messages_per_s"]], ["messages_per_s"])


def test_unavailable_measure_is_printed_as_a_dash_and_not_plotted(
    capsys: pytest.CaptureFixture[str],
) -> None:
    rows = [row(peers=8, all_s=0.5, peer_memory_bytes=None)]
    view = view_of(rows, {"x": "peers", "y": ["peer_memory_bytes", "all_s"]})
    print_table(view, rows)
    assert cells(capsys, 1) == [["8", "-", "0.5", "1"]]
    assert view.y == [["all_s"]]


@pytest.mark.parametrize(
    ("rows", "wanted", "message"),
    [
        ([], {"y": ["all_s"]}, "use `run` first"),
        (ROWS, {"y": ["weather"]}, "can be .*all_s, hops"),
        (ROWS, {"y": ["all_s"], "colour": "red"}, "'colour'"),
        (ROWS, {"y": ["all_s"], "x": "weather"}, "--x can be peers, link.loss"),
        (ROWS, {"y": ["all_s"], "lines": ["N"]}, "use one of .*push model"),
        (ROWS, {"y": ["all_s"], "x": "hops"}, "'hops' is no setting"),
        (ROWS, {"y": ["all_s"], "by": "seed"}, "'seed' is no setting"),
        (ROWS, {"y": ["all_s"], "log": True}, "log = True; give a str"),
        ([row(peers=8)], {}, "no measures"),
    ],
)
def test_invalid_view_is_rejected_with_the_valid_choices(
    rows: list[Row], wanted: dict[str, Any], message: str
) -> None:
    with pytest.raises(ScenarioError, match=message):
        view_of(rows, wanted)


def test_latency_ranges_are_sorted_by_number() -> None:
    rows = [row(link__latency_ms=pair) for pair in ([150, 150], [5, 50], [45, 45], [5, 5])]
    keys = [key for (key,), _ in grouped(rows, ["link.latency_ms"])]
    assert keys == [(5, 5), (5, 50), (45, 45), (150, 150)]


@pytest.mark.parametrize("value", [0.5, [0.5]])
def test_measure_that_is_no_time_series_is_shown_against_a_setting(value: object) -> None:
    rows = [row(peers=8, second=[0, 1], equal_s=value)]
    usual = {"x": "second", "y": ["roots"]}
    assert view_of(rows, overridden(usual, {"y": ["equal_s"]}, rows)).x == "peers"
    with pytest.raises(ScenarioError, match="'equal_s' is no series over 'second'"):
        view_of(rows, overridden(usual, {"x": "second", "y": ["equal_s"]}, rows))


def test_table_has_shares_in_per_cent_and_means_on_request(capsys) -> None:
    rows = [row(peers=8, won=won, gain=gain) for won, gain in ((True, [0, 0, 3]), (False, 1))]
    print_table(view_of(rows, {"x": "peers", "y": ["won", "gain"], "mean": True}), rows)
    assert cells(capsys, 2) == [
        ["peers,", "N", "won", "(%)", "gain", "runs"],
        ["8", "50", "(1.26-98.7)", "1", "2"],
    ]


def test_named_cases_stand_for_their_settings() -> None:
    cases = [("calm", 0.0, 8), ("lossy", 0.2, 8), ("big", 0.2, 16)]
    rows = [row(case=case, link__loss=loss, peers=peers, hops=1) for case, loss, peers in cases]
    view = view_of(rows, {})
    assert (view.x, view.by) == ("case", [])
    assert [case for (case,), _ in grouped(rows, ["case"])] == ["calm", "lossy", "big"]
    view = view_of([run | {"follow": count} for run in rows for count in (1, 2)], {})
    assert (view.x, view.by) == ("follow", ["case"])


def test_header_is_not_broken_within_a_word(capsys) -> None:
    rows = [row(params__pushes=count, residue_after_push=1) for count in (1, 2)]
    print_table(view_of(rows, {}), rows)
    assert cells(capsys, 3)[0] == ["params.pushes", "residue_after_push", "runs"]


def test_measure_with_numbers_and_truth_values_has_medians_in_every_group() -> None:
    rows = [row(peers=2, found=[True, True, False]), row(peers=3, found=[4])]
    view = view_of(rows, {"x": "peers", "y": ["found"]})
    assert [view.summarize([run], "found").value for run in rows] == [1, 4]


def test_list_of_a_parameter_is_no_range_and_keeps_its_order(capsys) -> None:
    sizes = [7, 2], [1, 1], [1, 1, 2], ["a", "b"]
    rows = [row(params__sizes=value, hops=1) for value in sizes]
    print_table(view_of(rows, {}), rows)
    labels = [" ".join(line[:-2]) for line in cells(capsys, 4)]
    assert labels == ["[7, 2]", "[1, 1]", "[1, 1, 2]", "[a, b]"]


def test_settings_keep_their_digits_and_an_infinite_one_is_no_time(capsys) -> None:
    rows = [row(params__price=price, hops=1) for price in (100.25, 100.3, inf)]
    print_table(view_of(rows, {}), rows)
    assert [line[0] for line in cells(capsys, 3)] == ["100.25", "100.3", "inf"]


@pytest.mark.parametrize(
    ("text", "parts"),
    [("f(x)", ("f(x)", "")), ("a (b) c (s)", ("a (b) c", "s")), ("a (log(s))", ("a", "log(s)"))],
)
def test_unit_of_a_label_is_only_its_separate_last_bracket(text, parts) -> None:
    assert view_of(ROWS, {"labels": {"hops": text}}).caption("hops") == parts


def test_zero_is_printed_without_a_sign() -> None:
    for unit in ("", "%"):
        caption = Caption("change", unit)
        assert caption.format_value(-0.0) == caption.format_setting(-0.0) == "0"
    assert Caption("change").format_value(-0.001) == "-0.001"


def test_runs_without_repair_are_not_pooled_with_those_that_omit_the_setting() -> None:
    assert varied_settings([row(), row(repair=False)]) == ["repair"]
