"""Tests of benchmark figures: plot kinds, reference lines, legends and tick labels."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from support.bench_rows import ROWS, row
from support.repetition import repeated

from gossipbook.experiments import scenario
from gossipbook.experiments.figure import STYLE, draw_figure, draw_grid, save_figure
from gossipbook.experiments.rows import Row
from gossipbook.experiments.show import view_of

style = pytest.importorskip("matplotlib.style")
pytestmark = pytest.mark.long


CURVES = [
    row(seed=seed, at__0__s=1, at__0__do="split", second=[0, 1, 2], roots=[1, None, seed])
    for seed in (1, 2)
]
LISTS = [row(link__loss=loss, delivery_s=[0.1, 0.2 + loss, 0.4]) for loss in (0.0, 0.2)]


@pytest.mark.parametrize("ending", repeated(["png", "svg", "pdf"], in_ci=1))
@pytest.mark.parametrize(
    ("rows", "wanted"),
    [
        (ROWS, {"x": "peers", "y": ["all_s", "hops"], "lines": ["log3 N"]}),
        (ROWS, {"x": "peers", "y": [["all_s", "hops"]], "log": "xy"}),
        (ROWS, {"x": "peers", "y": [["all_s", "hops"]], "stack": True}),
        (CURVES, {"x": "second", "y": ["roots"]}),
        (LISTS, {"y": ["delivery_s"], "log": "x"}),
    ],
    ids=["medians", "shared", "stacked", "curves", "distribution"],
)
def test_each_plot_kind_is_saved_in_each_format(
    rows: list[Row], wanted: dict[str, Any], ending: str, tmp_path: Path
) -> None:
    path = tmp_path / "new" / f"figure.{ending}"
    save_figure(view_of(rows, wanted), rows, path, width_in=3.5)
    start = {"png": b"\x89PNG", "svg": b"<?xml", "pdf": b"%PDF"}[ending]
    assert path.read_bytes().startswith(start)


def drawn(rows: list[Row], wanted: dict[str, Any]) -> Any:
    with style.context(STYLE):
        figure = draw_figure(view_of(rows, wanted), rows, width_in=3.5)
        figure.draw_without_rendering()
    return figure


def spread_rows(*fanouts: int) -> list[Row]:
    measures = {"all_s": [0.1], "all_rounds": [3.0], "hops": [2]}
    return [
        row(peers=peers, gossip__fanout=fanout, link__loss=loss, fanout=fanout, **measures)
        for peers in (6, 36)
        for loss in (0.0, 0.2)
        for fanout in fanouts
    ]


def test_spread_figure_has_a_push_model_curve_for_each_fan_out() -> None:
    seconds, rounds, hops = drawn(spread_rows(1, 5), scenario.load("spread").show).axes

    def references(panel: Any) -> dict[str, float]:
        lines = (line for line in panel.lines if line.get_color() == "0.3")
        return {line.get_label(): round(line.get_ydata()[-1], 2) for line in lines}

    # For 36 peers, ln N is 3.58; log2 N is 5.17, and log6 N is 2.
    assert references(rounds) == {"push model, fan-out 1": 8.75, "push model, fan-out 5": 2.72}
    assert references(seconds) == references(hops) == {}


@pytest.mark.parametrize("fanouts", [(5,), (1, 3, 5)])
def test_legends_fit_in_the_figure_and_overlap_no_panel(fanouts: tuple[int, ...]) -> None:
    figure = drawn(spread_rows(*fanouts), scenario.load("spread").show)
    legends = [panel.get_legend() for panel in figure.axes if panel.get_legend()]
    assert [len(legend.texts) for legend in legends] == [2 * len(fanouts), len(fanouts)]
    for box in (legend.get_window_extent() for legend in legends):
        assert figure.bbox.contains(*box.min) and figure.bbox.contains(*box.max)
        assert not any(box.overlaps(panel.bbox) for panel in figure.axes)


def test_stacked_bars_of_two_commits_label_each_group_once() -> None:
    rows = [
        row(commit=commit, link__loss=loss, peers=peers, first_bytes=160)
        for commit in ("1234567-dirty", "89abcde")
        for loss in (0.0, 0.1)
        for peers in (4, 7, 31)
    ]
    (panel,) = drawn(rows, {"x": "peers", "y": ["first_bytes"], "stack": True}).axes
    ticks = {label.get_position()[0]: label.get_text() for label in panel.get_xticklabels()}
    assert (ticks[0], ticks[4], ticks[8.5]) == ("4\n\n", "7\n10\n", "\n\n89abcde")


def test_grid_panel_states_its_title_its_fixed_settings_and_the_theory() -> None:
    rows = [
        row(peers=peers, link__loss=0.2, equal_s=[0.3], push_model_s=peers / 100)
        for peers in (8, 16)
    ]
    wanted = {"x": "peers", "y": [["equal_s", "push_model_s"]], "fixed": ["peers", "link.loss"]}
    parts = [(view_of(rows, wanted | {"title": title}), rows) for title in "ABC"]
    panels = draw_grid("All", parts, width_in=3.5).axes
    assert [panel.get_title("left") for panel in panels] == ["A", "B", "C"]
    assert [text.get_text() for text in panels[0].texts] == ["messages lost: 20 %"]
    assert panels[0].get_ylabel() == "time to equal books (s)"
    (theory,) = [line for line in panels[0].lines if line.get_linestyle() == "--"]
    assert list(theory.get_ydata()) == [0.08, 0.16]


def test_own_measure_has_its_label_and_its_negative_values() -> None:
    rows = [row(peers=2, profit=-5), row(peers=3, profit=5)]
    (panel,) = drawn(rows, {"y": "profit", "labels": {"profit": "gain (USD)"}}).axes
    assert panel.get_ylabel() == "gain (USD)" and panel.get_ylim()[0] < -5
