"""Tests of benchmark figures: plot kinds, reference lines, legends and tick labels."""

import pickle
from io import BytesIO
from itertools import combinations
from math import inf
from pathlib import Path
from typing import Any

import pytest
from support.bench_rows import ROWS, row
from support.repetition import distinct

from gossipbook.experiments import scenario
from gossipbook.experiments.figure import draw_grid, save_figure, save_grid
from gossipbook.experiments.rows import Row
from gossipbook.experiments.show import view_of

matplotlib = pytest.importorskip("matplotlib")
pytestmark = pytest.mark.long


CURVES = [
    row(seed=seed, at__0__s=1, at__0__do="split", second=[0, 1, 2], roots=[1, None, seed])
    for seed in (1, 2)
]
LISTS = [row(link__loss=loss, delivery_s=[0.1, 0.2 + loss, 0.4]) for loss in (0.0, 0.2)]


@pytest.mark.parametrize("ending", distinct(["png", "svg", "pdf"], in_ci=1))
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
    figure = save_figure(view_of(rows, wanted), rows, None, width_in=3.5)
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


def x_labels(panel: Any) -> list[str]:
    return [label.get_text() for label in panel.get_xticklabels()]


def overlap(texts: list[Any]) -> bool:
    boxes = [text.get_window_extent() for text in texts]
    return any(box.overlaps(other) for box, other in combinations(boxes, 2))


def test_cases_keep_their_order_even_if_the_first_line_lacks_one() -> None:
    rows = [row(case=case, hops=1, all_s=2) for case in ("none", "low", "high")]
    rows[0]["hops"] = None
    (panel,) = drawn(rows, {"y": [["hops", "all_s"]]}).axes
    assert x_labels(panel) == ["none", "low", "high"]
    assert list(panel.lines[0].get_xdata()) == [1, 2]
    assert panel.get_ylabel().replace("\n", " ") == "hops on longest path, time to all peers (s)"


def latencies(*ranges: list[int], **wanted: Any) -> Any:
    rows = [row(link__latency_ms=ends, all_s=1) for ends in ranges]
    (panel,) = drawn(rows, {"y": "all_s", **wanted}).axes
    return panel


def test_range_of_latencies_lies_at_its_middle() -> None:
    panel = latencies([100, 100], [5, 55], [10, 10])
    assert (list(panel.get_xticks()), panel.get_xscale()) == ([10, 30, 100], "linear")
    assert x_labels(panel) == ["10", "5 to 55", "100"]
    assert latencies([10, 10], [20, 20], log="x").get_xscale() == "log"


def test_wide_sweep_has_a_logarithmic_axis_unless_log_is_empty() -> None:
    assert latencies([1, 1], [500, 500]).get_xscale() == "log"
    assert latencies([1, 1], [500, 500], log="").get_xscale() == "linear"


def test_logarithmic_axis_keeps_a_zero_and_a_linear_one_does_not_crowd_its_ticks() -> None:
    ranges = [0, 0], [1, 1], [300, 300]
    panel = latencies(*ranges, log="x")
    assert x_labels(panel) == ["0", "1", "300"] and panel.get_xlim()[0] < 0
    assert not overlap(latencies(*ranges).get_xticklabels())


def test_ranges_with_one_middle_are_categories_which_have_no_logarithm() -> None:
    with pytest.warns(UserWarning, match="link.latency_ms are categories"):
        assert x_labels(latencies([5, 55], [30, 30], log="x")) == ["5 to 55", "30"]


@pytest.mark.parametrize(
    ("name", "count", "first", "rotation"),
    [
        ("constrained, {} ms", 3, "constrained,\n0 ms", 0),
        ("constrained, {} ms", 8, "constrained, 0 ms", 40),
        ("constrained traders, split for {} s", 8, "1", 0),
    ],
    ids=["wrapped", "slanted", "numbered"],
)
def test_long_case_names_stay_readable(name: str, count: int, first: str, rotation: int) -> None:
    figure = drawn([row(case=name.format(number), hops=1) for number in range(count)], {})
    (panel,) = figure.axes
    labels = panel.get_xticklabels()
    assert (labels[0].get_text(), labels[0].get_rotation()) == (first, rotation)
    assert rotation or not overlap(labels)
    assert (f"8: {name.format(7)}" in panel.get_xlabel()) == (first == "1")
    assert panel.bbox.height / figure.dpi > 1.4


def test_error_bars_of_equal_results_lie_side_by_side() -> None:
    (panel,) = drawn(ROWS, {"x": "peers", "y": "all_s"}).axes
    bars = [line for line in panel.lines if list(line.get_xdata()) == [8, 8]]
    left, right = (bar.get_window_extent() for bar in bars)
    assert left.x1 < right.x0


def test_line_has_one_colour_in_all_panels() -> None:
    rows = [run | {"all_s": None} if run["link.loss"] == 0 else run for run in ROWS]
    panels = drawn(rows, {"x": "peers", "y": ["all_s", "hops"]}).axes
    lines = [line for panel in panels for line in panel.lines if "20 %" in line.get_label()]
    assert [line.get_color() for line in lines] == ["#d55e00"] * 2


@pytest.mark.parametrize(
    ("values", "from_zero"),
    [((0.9991, 0.9994), False), ((0.5, 0.9), True), ((3, 3), True), ((inf, inf), True)],
)
def test_axis_starts_at_zero_unless_that_hides_the_effect(values, from_zero: bool) -> None:
    rows = [row(peers=peers, gain=value) for peers, value in enumerate(values, 2)]
    (panel,) = drawn(rows, {}).axes
    labels = [label.get_text() for label in panel.get_yticklabels()]
    assert (panel.get_ylim()[0] == 0, len(set(labels))) == (from_zero, len(labels))


def test_figure_draws_means_and_shares() -> None:
    rows = [row(peers=2, seed=seed, gain=seed**2, won=seed > 1) for seed in (1, 2, 3, 4)]
    gain, won = drawn(rows, {"y": ["gain", "won"], "mean": True}).axes
    assert [panel.lines[0].get_ydata()[0] for panel in (gain, won)] == [7.5, 0.75]
    assert (won.get_ylabel(), won.yaxis.get_major_formatter()(0.75)) == ("won (%)", "75")


def test_legend_of_a_grid_covers_no_data() -> None:
    rows = [row(peers=peers, link__loss=loss / 10, hops=3) for peers in (2, 3) for loss in range(5)]
    figure = save_grid("All", [(view_of(rows, {}), rows)], None, width_in=3.5)
    figure.draw_without_rendering()
    (panel,) = figure.axes
    assert not overlap([panel.get_legend(), panel.lines[0]])


def save_as_page(figure: Any, file: BytesIO) -> None:
    from matplotlib.backends.backend_pdf import PdfPages

    with PdfPages(file) as pages:
        pages.savefig(figure)


@pytest.mark.parametrize(
    ("save", "wanted", "unwanted"),
    distinct(
        [
            (lambda figure, file: figure.savefig(file, format="pdf"), b"/FontFile2", b"/Type3"),
            (
                lambda figure, file: figure.savefig(file, format="eps"),
                b"FontType 42",
                b"FontType 3",
            ),
            (lambda figure, file: figure.savefig(file, format="svg"), b"DejaVuSans-", b"<text"),
            (
                lambda figure, file: figure.canvas.print_figure(file, format="pdf"),
                b"%PDF",
                b"/Type3",
            ),
            (save_as_page, b"%PDF", b"/BaseFont"),
        ],
        in_ci=1,
    ),
    ids=["pdf", "eps", "svg", "canvas", "pages"],
)
def test_figure_needs_no_installed_and_no_type_3_font_however_it_is_saved(save, wanted, unwanted):
    figure, file = pickle.loads(pickle.dumps(drawn(ROWS, {"y": "all_s"}))), BytesIO()
    figure.axes[0].set_title("added later")
    save(figure, file)
    assert wanted in file.getvalue() and unwanted not in file.getvalue()
    assert matplotlib.rcParams["pdf.fonttype"] == 3


def test_figure_has_an_image_for_notebooks() -> None:
    assert drawn(ROWS, {"y": "all_s"})._repr_png_().startswith(b"\x89PNG")


@pytest.mark.parametrize("width_in", [2.5, 3.5, 7])
def test_footnote_keeps_clear_of_both_edges(width_in: float) -> None:
    rows = [run | {"hops": inf, "met": True} for run in ROWS]
    figure = save_figure(view_of(rows, {"y": ["hops", "met"]}), rows, None, width_in=width_in)
    figure.draw_without_rendering()
    (footnote,) = figure.texts
    left_in, right_in = footnote.get_window_extent().intervalx / figure.dpi
    assert left_in > 0.08 and right_in < width_in - 0.08


def test_pairs_of_a_parameter_are_categories() -> None:
    (panel,) = drawn([row(params__mix=mix, hops=1) for mix in ([7, 2], [1, 1])], {}).axes
    assert (x_labels(panel), list(panel.get_xticks())) == (["[7, 2]", "[1, 1]"], [0, 1])


@pytest.mark.parametrize(
    ("name", "count", "wanted"),
    [
        ("$1-$2 {}", 2, {"fixed": ["params.fee"]}),
        ("from $1 to $2_000_{}", 8, {"stack": True}),
        ("10% at $1, 90% at $2, and {} more", 8, {}),
        ("$1-$2 {}", 2, {"x": "second", "y": [["$ in, $ out", "cost"]]}),
    ],
    ids=["wrapped", "slanted", "numbered", "legend"],
)
def test_dollars_are_a_formula_only_in_a_label(name: str, count: int, wanted) -> None:
    from matplotlib.cbook import is_math_text
    from matplotlib.text import Text

    shared = {"params.fee": "$1 or $2", "second": [0], "$ in, $ out": [1], "cost": [2]}
    rows = [row(case=name.format(number), **shared) for number in range(count)]
    labels = {"case": "$c_i$", "second": "$t$ (s)", "cost": "cost in $"}
    figure = drawn(rows, {"x": "case", "y": "$ in, $ out", "labels": labels} | wanted)
    lines = [line for text in figure.findobj(Text) for line in text.get_text().splitlines()]
    assert set(filter(is_math_text, lines)) in ({"$c_i$"}, {"$t$ (s)"})


def test_legend_lists_a_name_that_starts_with_an_underscore() -> None:
    rows = [row(case=case, hops=[1]) for case in ("_old", "new")]
    assert len(drawn(rows, {"y": "hops"}).axes[0].get_legend().texts) == 2


def test_reference_lines_do_not_depend_on_words_in_a_name() -> None:
    rows = [row(peers=peers, steps=1, turnarounds=2) for peers in (3, 9)]
    panels = drawn(rows, {"y": ["steps", "turnarounds"], "lines": ["log3 N"]}).axes
    assert [panel.get_legend_handles_labels()[1] for panel in panels] == [["log3 N"], []]


def test_only_a_logarithmic_axis_says_that_it_is_one() -> None:
    def labels(rows: list[Row], **wanted: Any) -> tuple[str, str]:
        (panel,) = drawn(rows, wanted).axes
        return panel.get_xlabel(), panel.get_ylabel()

    rows = [row(at__0__s=at_s, at__0__do="heal", gain=at_s - 2) for at_s in (2, 120)]
    wanted = {"x": "at.0.s", "y": "gain"}
    assert labels(rows, **wanted) == ("time of heal (s), log scale", "gain")
    assert labels(rows, **wanted, log="") == ("time of heal (s)", "gain")
    assert labels(rows, **wanted, log="y")[1] == "gain, log scale"
    assert labels(LISTS, y="delivery_s", log="x")[0] == "delivery time (s), log scale"


def test_setting_of_an_event_is_labelled_by_its_action_and_if_need_be_its_number() -> None:
    def run(last: str) -> Row:
        actions = "crash", "crash", "ideas:flood", last
        return row(gain=1) | scenario.flat({"at": [{"do": do, "s": 1} for do in actions]})

    view = view_of([run("heal"), run("leave")], {"y": "gain", "labels": {"at.0.s": "outage"}})
    assert [view.caption(f"at.{number}.s").axis for number in range(4)] == [
        "outage",
        "time of crash, event 1 (s)",
        "time of flood (s)",
        "time of event 3 (s)",
    ]


def test_zero_and_false_each_have_a_point() -> None:
    rows = [row(params__limit=limit, hops=hops) for limit, hops in [(False, 9), (0, 1), (5, 6)]]
    (panel,) = drawn(rows, {"x": "params.limit", "y": ["hops"]}).axes
    assert [label.get_text() for label in panel.get_xticklabels()] == ["0", "5", "False"]
    assert list(panel.lines[0].get_ydata()) == [1, 6, 9]
