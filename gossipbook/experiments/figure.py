"""Figures of benchmark results. The view's ``x`` and ``y`` select the kind of plot:

- numbers against a setting: medians, with error bars for the range over the seeds;
- numbers with ``stack = true``: means as stacked bars;
- lists against ``x = "second"``: time series, with a thin line per seed and a bold median;
- lists without ``x``: the cumulative distribution.

Each ``y`` gets a panel; the measures of an inner list share one. ``lines`` selects reference lines.
A scenario with ``panels`` gets a grid instead, with the first ``y`` of each.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import cycle, groupby, product
from math import ceil
from pathlib import Path
from statistics import mean, median
from textwrap import wrap
from typing import Any

from gossipbook.experiments.measures import MODELS, REFERENCES, Caption, caption
from gossipbook.experiments.rows import Row
from gossipbook.experiments.scenario import ScenarioError
from gossipbook.experiments.show import View, grouped, is_list, is_number, median_and_range, pooled
from gossipbook.experiments.worlds import tables

Part = tuple[View, Sequence[Row]]

STYLE = Path(__file__).with_name("print.mplstyle")
GREY: Any = {"color": "0.3", "linewidth": 0.8, "marker": ""}
AXIS_WIDTH_IN = 0.7
"""The space to the left of a panel, for its ticks and axis label."""
GRID_COLUMNS = 2
GRID_ROW_IN = 2.25


def save_figure(view: View, rows: Sequence[Row], path: Path, *, width_in: float) -> None:
    """Save the figure of one view as PNG, SVG or PDF."""
    _save(lambda: draw_figure(view, rows, width_in=width_in), path)


def save_grid(title: str, parts: Sequence[Part], path: Path, *, width_in: float) -> None:
    """Save a figure with a panel for each part, each ``width_in`` wide."""
    _save(lambda: draw_grid(title, parts, width_in=width_in), path)


def _save(draw: Callable[[], Any], path: Path) -> None:
    from matplotlib import style

    if path.suffix not in (".png", ".svg", ".pdf"):
        raise ScenarioError(f"--save {path}: use a file name that ends in .png, .svg or .pdf")
    path.parent.mkdir(parents=True, exist_ok=True)
    with style.context(STYLE):
        draw().savefig(path)


def draw_figure(view: View, rows: Sequence[Row], *, width_in: float) -> Any:
    """Return a matplotlib figure with one panel for each ``y``, stacked vertically."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    count, seeds = len(view.y), len({row["seed"] for row in rows})
    height_in = 0.35 + (2.1 if count == 1 else 1.55) * count + 0.06 * _longest_x_label(view, rows)
    figure = Figure(figsize=(width_in, height_in), layout="constrained")
    FigureCanvasAgg(figure)  # needed to measure the legends
    panels = figure.subplots(count, squeeze=False, sharex=bool(view.x) and count > 1)
    shown: set[str] = set()
    for panel, names in zip(panels.flat, view.y, strict=True):
        note = _draw(panel, view, names, rows)
        height_in += _add_legend(panel, shown, width_in)
        if panel is panels.flat[-1] or not view.x:
            keys = [view.x or names[0], *(reversed(view.by) if view.stack else ())]
            panel.set_xlabel("; ".join(view.caption(key).axis for key in keys))
    note = f"{seeds} seeds{note}" if seeds > 1 else "1 seed"
    figure.supxlabel(note, x=0.99, ha="right", fontsize=6, color="0.4")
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
    for number, (view, rows) in enumerate(parts, 1):
        panel = figure.add_subplot(lines, GRID_COLUMNS, number)
        _draw(panel, view, view.y[0], rows)
        panel.set_xlabel(view.caption(view.x or view.y[0][0]).axis)
        panel.set_title(view.title, loc="left", fontsize=8.5, fontweight="bold", pad=15)
        below_title: Any = {"transform": panel.transAxes, "fontsize": 6.5, "color": "0.3"}
        panel.text(0, 1.04, _fixed_settings(view, rows), **below_title).set_in_layout(False)
        if panel.get_legend_handles_labels()[0]:
            low, high = panel.get_ylim()  # make room for the legend above the data
            panel.set_ylim(low, high * ((high / low) ** 0.25 if "y" in view.log else 1.25))
            panel.legend(loc="upper left")
    seeds = len({row["seed"] for _, rows in parts for row in rows})
    marks = "Points and bold lines: medians. Bars: range of the seeds' medians. Thin lines: seeds."
    notes = [f"Seeds: {seeds}. {marks}", *dict.fromkeys(view.note for view, _ in parts)]
    figure.suptitle(title, fontsize=11, fontweight="bold")
    figure.supxlabel("\n".join(filter(None, notes)), fontsize=6.5, color="0.3")
    return figure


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


def _draw(panel: Any, view: View, names: list[str], rows: Sequence[Row]) -> str:
    """Draw one panel: stacked bars, or a line for each measure and group of runs.

    Return the part of the footnote that explains the marks.
    """
    y_caption = caption(names[0])
    if view.stack:
        _draw_stack(panel, view, names, rows)
        panel.set_ylabel(y_caption.unit)
        return ": mean; one dot per seed"
    for name, (key, group) in product(names, grouped(rows, view.by)):
        parts = [view.caption(name).label] if len(names) > 1 else []
        parts += [_describe(view, *setting) for setting in zip(view.by, key, strict=True)]
        _draw_line(panel, view, name, group, ", ".join(parts))
    if not view.x:
        panel.set(ylabel="cumulative share (%)", ylim=(0, 1.02))
        panel.yaxis.set_major_formatter(lambda value, _: f"{100 * value:.0f}")
        panel.set_xscale("log" if "x" in view.log else "linear")
        panel.xaxis.set_major_formatter("{x:g}")
        return ", pooled"
    _set_scales(panel, view, rows, with_lines="rounds" in names[0])
    unit = {"s": "seconds", "ms": "milliseconds"}.get(y_caption.unit, y_caption.unit)
    label = y_caption.axis if len(set(names) - set(MODELS)) == 1 else unit
    panel.set_ylabel("\n".join(wrap(label, 34 if len(view.y) == 1 else 27)))
    panel.yaxis.set_major_formatter(lambda value, _: y_caption.format_value(value))
    return ", thin; their median, bold" if is_list(rows, view.x) else ": median and range"


def _draw_line(panel: Any, view: View, name: str, rows: Sequence[Row], label: str) -> None:
    """Draw medians against a setting, a cumulative distribution, or a time series."""
    if not view.x:
        values = sorted(pooled(rows, name))
        shares = [(place + 1) / len(values) for place in range(len(values))]
        panel.step(values, shares, where="post", marker="", label=label)
    elif is_list(rows, view.x):
        gap = float("nan")
        curves = [[gap if value is None else value for value in row[name]] for row in rows]
        medians = list(map(median, zip(*curves, strict=True)))
        (bold,) = panel.plot(rows[0][view.x], medians, marker="", label=label)
        for curve in curves:
            thin = {"color": bold.get_color(), "linewidth": 0.4, "alpha": 0.4, "marker": ""}
            panel.plot(rows[0][view.x], curve, **thin)
    else:
        format_x, groups = view.caption(view.x).format_value, grouped(rows, [view.x])
        points = [
            (key[0], *median_and_range(group, name)) for key, group in groups if pooled(group, name)
        ]
        xs = [x if is_number(x) else format_x(x) for x, *_ in points]
        bars = [
            [median_value - low for _, low, median_value, _ in points],
            [high - median_value for *_, median_value, high in points],
        ]
        categorical = any(isinstance(x, str) for x in xs)  # categories are not joined by a line
        line = {"linestyle": "" if categorical else "-", "elinewidth": 0.7, "label": label}
        medians = [median_value for _, _, median_value, _ in points]
        if name in MODELS:
            panel.plot(xs, medians, "--", label=label, **GREY | {"marker": "_"})
        else:
            panel.errorbar(xs, medians, bars, **line)
        if categorical and _longest_x_label(view, rows) > 12:
            panel.tick_params(axis="x", rotation=90)


def _draw_stack(panel: Any, view: View, names: list[str], rows: Sequence[Row]) -> None:
    """Draw a stacked bar of means for each group of runs, and a dot for each seed's total."""
    keys = [*view.by, view.x]
    groups = grouped(rows, keys)
    places, floors = range(len(groups)), [0.0] * len(groups)
    for name in names:
        heights = [mean(pooled(group, name) or [0]) for _, group in groups]
        panel.bar(places, heights, 0.65, floors, label=caption(name).label)
        floors = [floor + height for floor, height in zip(floors, heights, strict=True)]
    for place, (_, group) in enumerate(groups):
        sums = [sum(row.get(name) or 0 for name in names) for row in group]
        panel.plot([place] * len(sums), sums, "k.", markersize=2.5)
    labels = [list(map(Caption.format_value, map(view.caption, keys), key)) for key, _ in groups]
    _label_bars(panel, labels)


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
        panel.set_ylim(0, 1.05 * panel.get_ylim()[1])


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
