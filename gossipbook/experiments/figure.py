"""Figures of benchmark results. The view's ``x`` and ``y`` select the kind of plot:

- numbers against a setting: medians;
- numbers with ``stack = true``: means as stacked bars, and the median of their total;
- lists against ``x = "second"``: time series of the median;
- lists without ``x``: the cumulative distribution, and the median.

Each median has its confidence interval. Infinite values are drawn at the panel's upper edge.

Each ``y`` gets a panel; the measures of an inner list share one. ``lines`` selects reference lines.
A scenario with ``panels`` gets a grid instead, with the first ``y`` of each.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import cycle, groupby, product
from math import ceil, inf, nan
from pathlib import Path
from statistics import mean
from textwrap import wrap
from typing import Any

from gossipbook.experiments.measures import MODELS, REFERENCES, Caption, caption
from gossipbook.experiments.rows import MISSING, Row
from gossipbook.experiments.scenario import ScenarioError
from gossipbook.experiments.show import View, grouped, is_list, is_number
from gossipbook.experiments.summary import Summary, describe_intervals, pooled, summarize
from gossipbook.experiments.worlds import tables

Part = tuple[View, Sequence[Row]]

STYLE = Path(__file__).with_name("print.mplstyle")
GREY: Any = {"color": "0.3", "linewidth": 0.8, "marker": ""}
AXIS_WIDTH_IN = 0.7
"""The space to the left of a panel, for its ticks and axis label."""
GRID_COLUMNS = 2
GRID_ROW_IN = 2.25


def save_figure(view: View, rows: Sequence[Row], path: Path | None, *, width_in: float) -> Any:
    """Return the figure of one view, and save it as PNG, SVG or PDF if a path is given."""
    return _save(lambda: draw_figure(view, rows, width_in=width_in), path)


def save_grid(title: str, parts: Sequence[Part], path: Path | None, *, width_in: float) -> Any:
    """Like `save_figure`, with a panel for each part, each ``width_in`` wide."""
    return _save(lambda: draw_grid(title, parts, width_in=width_in), path)


def _save(draw: Callable[[], Any], path: Path | None) -> Any:
    from matplotlib import style

    if path and path.suffix not in (".png", ".svg", ".pdf"):
        raise ScenarioError(f"cannot save {path}: use a file name that ends in .png, .svg or .pdf")
    with style.context(STYLE):
        figure = draw()
        if path:
            path.parent.mkdir(parents=True, exist_ok=True)
            figure.savefig(path)
    return figure


def draw_figure(view: View, rows: Sequence[Row], *, width_in: float) -> Any:
    """Return a matplotlib figure with one panel for each ``y``, stacked vertically."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    count, summaries = len(view.y), []
    height_in = 0.35 + (2.1 if count == 1 else 1.55) * count + 0.06 * _longest_x_label(view, rows)
    figure = Figure(figsize=(width_in, height_in), layout="constrained")
    FigureCanvasAgg(figure)  # needed to measure the legends
    panels = figure.subplots(count, squeeze=False, sharex=bool(view.x) and count > 1)
    shown: set[str] = set()
    for panel, names in zip(panels.flat, view.y, strict=True):
        summaries += _draw(panel, view, names, rows)
        height_in += _add_legend(panel, shown, width_in)
        if panel is panels.flat[-1] or not view.x:
            keys = [view.x or names[0], *(reversed(view.by) if view.stack else ())]
            panel.set_xlabel("; ".join(view.caption(key).axis for key in keys))
    note = "Bars: means. Total: " * view.stack + _footnote(rows, summaries)
    figure.supxlabel("\n".join(wrap(note, 75)), x=0.99, ha="right", fontsize=6, color="0.4")
    if heading := "\n".join(wrap(view.title, 50) + wrap(_fixed_settings(view, rows), 50)):
        figure.suptitle(heading, fontsize=7.5)
        height_in += 0.13 * len(heading.splitlines())
    figure.set_figheight(height_in)
    return figure


def draw_grid(title: str, parts: Sequence[Part], *, width_in: float) -> Any:
    """Return a matplotlib figure with a titled panel for each part, two in a row."""
    from matplotlib.figure import Figure

    lines = ceil(len(parts) / GRID_COLUMNS)
    size_in = GRID_COLUMNS * width_in, 0.6 + GRID_ROW_IN * lines
    figure = Figure(figsize=size_in, layout="constrained")
    figure.get_layout_engine().set(hspace=0.06, wspace=0.05)  # type: ignore[call-arg, union-attr]
    summaries = []
    for number, (view, rows) in enumerate(parts, 1):
        panel = figure.add_subplot(lines, GRID_COLUMNS, number)
        summaries += _draw(panel, view, view.y[0], rows)
        panel.set_xlabel(view.caption(view.x or view.y[0][0]).axis)
        panel.set_title(view.title, loc="left", fontsize=8.5, fontweight="bold", pad=15)
        below_title: Any = {"transform": panel.transAxes, "fontsize": 6.5, "color": "0.3"}
        panel.text(0, 1.04, _fixed_settings(view, rows), **below_title).set_in_layout(False)
        if panel.get_legend_handles_labels()[0]:
            low, high = panel.get_ylim()  # make room for the legend above the data
            panel.set_ylim(low, high * ((high / low) ** 0.25 if "y" in view.log else 1.25))
            panel.legend(loc="upper left")
    footnote = _footnote([row for _, rows in parts for row in rows], summaries)
    notes = [footnote, *dict.fromkeys(view.note for view, _ in parts)]
    figure.suptitle(title, fontsize=11, fontweight="bold")
    figure.supxlabel("\n".join(filter(None, notes)), fontsize=6.5, color="0.3")
    return figure


def _footnote(rows: Sequence[Row], summaries: list[Summary]) -> str:
    """Say what the marks are, and count what never happened and the runs without a result."""
    note = f"{describe_intervals(summaries).capitalize()}."
    note += f" Seeds: {len({row['seed'] for row in rows})}."
    if censored := sum(summary.censored for summary in summaries):
        note += f" Samples that never finished, and count as infinite: {censored:,}."
    if missing := sum(MISSING in row for row in rows):
        note += f" Runs without a result: {missing} of {len(rows)}."
    return note


def _fixed_settings(view: View, rows: Sequence[Row]) -> str:
    """Describe those of the view's ``fixed`` settings that have one value in all rows."""
    constant = (name for name in view.fixed if len(grouped(rows, [name])) == 1)
    return ", ".join(_describe(view, name, rows[0][name]) for name in constant if name in rows[0])


def _describe(view: View, setting: str, value: Any) -> str:
    """Format a setting with its value and unit, such as "latency: 5 ms"."""
    setting_caption = view.caption(setting)
    text = f"{setting_caption.format_value(value)} {setting_caption.unit}".strip()
    return text if setting == "commit" else f"{setting_caption.label}: {text}"


def _add_legend(panel: Any, shown: set[str], width_in: float) -> float:
    """Add a legend above the panel, and return the legend's height in inches.

    Labels in ``shown`` are omitted, because an earlier panel's legend already lists them.
    """
    handles, labels = panel.get_legend_handles_labels()
    new = {
        label: handle for label, handle in zip(labels, handles, strict=True) if label not in shown
    }
    if not new:
        return 0.0
    shown.update(new)
    place = {"loc": "lower left", "bbox_to_anchor": (0, 1), "borderaxespad": 0.2}
    wrapped = ["\n".join(wrap(label, round(14 * width_in))) for label in new]
    for columns in (3, 2, 1):
        legend = panel.legend(new.values(), wrapped, ncols=columns, columnspacing=1, **place)
        size_in = legend.get_window_extent().size / panel.figure.dpi
        if size_in[0] <= width_in - AXIS_WIDTH_IN:
            break
    return float(size_in[1])


def _longest_x_label(view: View, rows: Sequence[Row]) -> int:
    """Return the length of the longest text value on the x axis."""
    return max(len(value) if isinstance(value := row.get(view.x), str) else 0 for row in rows)


def _draw(panel: Any, view: View, names: list[str], rows: Sequence[Row]) -> list[Summary]:
    """Draw one panel: stacked bars, or a line for each measure and group of runs.

    Return the summaries that it shows.
    """
    y_caption = caption(names[0])
    if view.stack:
        panel.set_ylabel(y_caption.unit)
        return _draw_stack(panel, view, names, [row for row in rows if MISSING not in row])
    draw = _draw_series if is_list(rows, view.x) else _draw_points if view.x else _draw_distribution
    summaries = []
    for name, (key, group) in product(names, grouped(rows, view.by)):
        parts = [view.caption(name).label] if len(names) > 1 else []
        parts += [_describe(view, *setting) for setting in zip(view.by, key, strict=True)]
        if measured := [row for row in group if pooled([row], name)]:
            summaries += draw(panel, view, name, measured, ", ".join(parts))
    if not view.x:
        panel.set(ylabel="cumulative share (%)", ylim=(0, 1.02))
        panel.yaxis.set_major_formatter(lambda value, _: f"{100 * value:.0f}")
        panel.set_xscale("log" if "x" in view.log else "linear")
        panel.xaxis.set_major_formatter("{x:g}")
        return summaries
    _set_scales(panel, view, rows, with_lines="rounds" in names[0])
    unit = {"s": "seconds", "ms": "milliseconds"}.get(y_caption.unit, y_caption.unit)
    label = y_caption.axis if len(set(names) - set(MODELS)) == 1 else unit
    label = view.caption(names[0]).axis if len(names) == 1 else label
    panel.set_ylabel("\n".join(wrap(label, 34 if len(view.y) == 1 else 27)))
    panel.yaxis.set_major_formatter(lambda value, _: y_caption.format_value(value))
    return summaries


def _draw_points(
    panel: Any, view: View, name: str, rows: Sequence[Row], label: str
) -> list[Summary]:
    """Draw medians against a setting."""
    points = {
        x if is_number(x) else view.caption(view.x).format_value(x): summary
        for (x,), group in grouped(rows, [view.x])
        if (summary := view.summarize(group, name))
    }
    if name in MODELS:
        medians = [summary.value for summary in points.values()]
        panel.plot(list(points), medians, "--", label=label, **GREY | {"marker": "_"})
        return []
    categorical = any(isinstance(x, str) for x in points)  # categories are not joined by a line
    if categorical and _longest_x_label(view, rows) > 12:
        panel.tick_params(axis="x", rotation=90)
    return _draw_medians(panel, points, linestyle="" if categorical else "-", label=label)


def _draw_medians(panel: Any, points: dict[Any, Summary], **style: Any) -> list[Summary]:
    """Draw each median with its interval, which ends in an arrow if it has no upper bound."""
    (line,) = panel.plot(list(points), [summary.value for summary in points.values()], **style)
    color, upper_edge = line.get_color(), panel.get_xaxis_transform()
    for x, summary in points.items():
        panel.plot([x, x], [summary.low, summary.high], "_-", color=color, linewidth=0.7)
        if summary.high == inf:
            panel.plot([x], [1], "^", color=color, transform=upper_edge, clip_on=False)
        if summary.high == inf > summary.low:
            arrow = {"arrowstyle": "-", "color": color, "linewidth": 0.7}
            panel.annotate("", (x, summary.low), (x, 1), textcoords=upper_edge, arrowprops=arrow)
    return list(points.values())


def _draw_series(
    panel: Any, view: View, name: str, rows: Sequence[Row], label: str
) -> list[Summary]:
    """Draw the median of a time series, with a band of the intervals at each instant."""
    instants = zip(*(row[name] for row in rows), strict=True)
    summaries = [view.summarize([{name: value} for value in values], name) for values in instants]
    medians, lows, highs = zip(*((item or [nan] * 3)[:3] for item in summaries), strict=True)
    (line,) = panel.plot(rows[0][view.x], medians, marker="", label=label)
    panel.fill_between(rows[0][view.x], lows, highs, facecolor=line.get_color(), alpha=0.25)
    return list(filter(None, summaries))


def _draw_distribution(
    panel: Any, view: View, name: str, rows: Sequence[Row], label: str
) -> list[Summary]:
    """Draw the cumulative distribution of all samples. Censored ones keep it below 100 %."""
    values, summary = sorted(pooled(rows, name)), view.summarize(rows, name)
    assert summary is not None
    shares = [(place + 1) / len(values) for place in range(len(values))]
    (line,) = panel.step(values, shares, where="post", marker="", label=label)
    panel.plot(summary[:3], [0.5] * 3, "|-", color=line.get_color(), linewidth=0.7)
    return [summary]


def _draw_stack(panel: Any, view: View, names: list[str], rows: Sequence[Row]) -> list[Summary]:
    """Draw a stacked bar of means for each group of runs, and the median of their totals."""
    keys = [*view.by, view.x]
    groups = grouped(rows, keys)
    places, floors = range(len(groups)), [0.0] * len(groups)
    for name in names:
        heights = [mean(pooled(group, name) or [0]) for _, group in groups]
        panel.bar(places, heights, 0.65, floors, label=view.caption(name).label)
        floors = [floor + height for floor, height in zip(floors, heights, strict=True)]
    totals = {}
    for place, (_, group) in enumerate(groups):
        complete = [row for row in group if all(pooled([row], name) for name in names)]
        sums = [{"sum": sum(mean(pooled([row], name)) for name in names)} for row in complete]
        if summary := summarize(sums, "sum"):
            totals[place] = summary
    labels = [list(map(Caption.format_value, map(view.caption, keys), key)) for key, _ in groups]
    _label_bars(panel, labels)
    return _draw_medians(panel, totals, color="black", linestyle="", marker=".")


def _label_bars(panel: Any, bars: list[list[str]]) -> None:
    """Label the x axis of a bar chart. Each bar is labelled with the value of its last setting. A
    setting value that adjacent bars share is printed once, below the group.
    """
    depth = len(bars[0])
    ticks: dict[float, list[str]] = {}
    for level in range(depth):
        starts = [bar[: level + 1] for bar in bars]
        for start, group in groupby(range(len(bars)), starts.__getitem__):
            ticks.setdefault(mean(group), [""] * depth)[level] = start[-1]
    panel.set_xticks(list(ticks), ["\n".join(reversed(lines)) for lines in ticks.values()])
    panel.tick_params(axis="x", length=0)
    panel.grid(visible=False, axis="x")


def _set_scales(panel: Any, view: View, rows: Sequence[Row], *, with_lines: bool) -> None:
    """Set scales and ticks, and draw the reference lines or mark the scenario's events."""
    values = sorted({row[view.x] for row in rows if is_number(row.get(view.x))})
    if values:
        if 0 < 30 * values[0] <= values[-1] or ("x" in view.log and len(values) > 1):
            panel.set_xscale("log")
            panel.set_xticks([], minor=True)
        if len(values) <= 7:
            panel.set_xticks(values, list(map(view.caption(view.x).format_value, values)))
    if view.x == "peers" and with_lines:
        _draw_references(panel, view, rows, values[0], values[-1])
    for event in tables(rows[0], "at") if is_list(rows, view.x) else ():
        panel.axvline(event["s"], linestyle=":", **GREY)
        place = {"transform": panel.get_xaxis_transform(), "va": "top", "fontsize": 6}
        panel.text(event["s"], 1, f" {event['do']}", color="0.3", **place)
    panel.set_yscale("log" if "y" in view.log else "linear")
    if "y" not in view.log:
        panel.set_ylim(min(0, 1.05 * panel.dataLim.y0), max(0, 1.05 * panel.get_ylim()[1]))


def _draw_references(
    panel: Any, view: View, rows: Sequence[Row], smallest: int, largest: int
) -> None:
    """Draw the view's theoretical reference curves. The push gossip model gets one curve for each
    fan-out that occurs in ``rows``.
    """
    sizes = [smallest * (largest / smallest) ** (step / 50) for step in range(51)]
    fanouts, dashes = sorted(set(pooled(rows, "fanout")) - {0}), cycle(("--", ":", "-."))
    for name in view.lines:
        labels = {fanout: f"{name}, fan-out {fanout}" for fanout in fanouts}
        for fanout, label in (labels if name == "push model" else {1: name}).items():
            rounds = [REFERENCES[name](size, fanout) for size in sizes]
            panel.plot(sizes, rounds, next(dashes), label=label, **GREY)
