"""The figure of the scenario ``protocols``: a column for each case, and a colour for each protocol.

The upper row has bytes against time, and the lower one the share of informed peers over time.
"""

from collections.abc import Sequence
from itertools import cycle
from math import inf, nan
from pathlib import Path
from textwrap import fill
from typing import Any

from matplotlib import rcParams
from matplotlib.ticker import NullFormatter, PercentFormatter

from gossipbook.experiments.axes import note_log_scale
from gossipbook.experiments.figure import save_drawing
from gossipbook.experiments.print_figure import new_figure
from gossipbook.experiments.rows import Row
from gossipbook.experiments.series import summarize_series
from gossipbook.experiments.show import grouped, varied_settings
from gossipbook.experiments.summary import Summary, describe_intervals, summarize

COLUMN_IN = 2.4
LEGEND_IN = 0.9
HEIGHT_IN = 5.0


def save(rows: Sequence[Row], path: Path, *, title: str) -> None:
    """Save the figure of the finished runs as PNG, SVG or PDF."""
    finished = [row for row in rows if "all_s" in row]
    save_drawing(lambda: draw(finished, title), path)


def draw(rows: list[Row], title: str) -> Any:
    """Return the matplotlib figure."""
    columns = _columns(rows)
    width_in = COLUMN_IN * max(2, len(columns)) + LEGEND_IN
    figure = new_figure(width_in, HEIGHT_IN)
    upper, lower = figure.subplots(2, len(columns), sharex="row", sharey="row", squeeze=False)
    pushes = dict.fromkeys(row["push"] for row in rows)
    styles = dict(zip(pushes, cycle(rcParams["axes.prop_cycle"]), strict=False))
    points: list[Summary | None] = []
    curves: list[Summary | None] = []
    for above, below, (heading, column) in zip(upper, lower, columns.items(), strict=True):
        for (push,), runs in grouped(column, ["push"]):
            style = styles[push] | {"label": push.rpartition(":")[2]}
            points += _draw_cost(above, runs, style)
            curves += _draw_spread(below, runs, style)
        above.set_title(fill(heading, 36), fontweight="bold", fontsize=8)
        _set_time_axis(above, "time until all peers have an order (s)")
        _set_time_axis(below, "time since the submit (s)")
    upper[0].set(ylabel="bytes sent per order and receiver", ylim=(0, None))
    lower[0].set(ylabel="informed peers", ylim=(0, 1.02))
    lower[0].yaxis.set_major_formatter(PercentFormatter(1))
    lines = {line.get_label(): line for panel in lower for line in panel.get_lines()}
    figure.legend(lines.values(), lines, loc="outside right center", fontsize=7.5, markerscale=1.8)
    note = f"Above: {describe_intervals(points)}. Below: {describe_intervals(curves)}."
    note += f" Seeds: {len({row['seed'] for row in rows})}."
    figure.suptitle(title, fontsize=11, fontweight="bold")
    figure.supxlabel(fill(note, round(19 * width_in)), fontsize=6.5, color="0.3")
    return figure


def _columns(rows: list[Row]) -> dict[str, list[Row]]:
    """Group the runs by their case, and by whatever else varies within one except the protocol."""
    keys = ["case"]
    for name in varied_settings(rows):
        if len(grouped(rows, ["push", *keys, name])) > len(grouped(rows, ["push", *keys])):
            keys.append(name)
    columns = {}
    for (case, *values), runs in grouped(rows, keys):
        others = [f"{name} = {value}" for name, value in zip(keys[1:], values, strict=True)]
        columns[", ".join([case, *others])] = runs
    return columns


def _draw_cost(panel: Any, runs: list[Row], style: dict[str, Any]) -> list[Summary | None]:
    """Draw a protocol's bytes against its time, with both intervals."""
    time, size = summarize(runs, "all_s"), summarize(runs, "bytes_per_delivery")
    if time is None or size is None:
        return []
    if time.value == inf:
        place = {"xy": (1, size.value), "xycoords": panel.get_yaxis_transform(), "ha": "right"}
        panel.annotate(f"{style['label']}: never", **place, color=style["color"])
        return [size]
    thin = {"color": style["color"], "linewidth": 0.8}
    panel.plot([time.value], [size.value], **style, linestyle="", markersize=4.5)
    panel.plot([time.low, time.high], [size.value] * 2, **thin, marker="")
    panel.plot([time.value] * 2, [size.low, size.high], **thin, marker="")
    return [time, size]


def _draw_spread(panel: Any, runs: list[Row], style: dict[str, Any]) -> list[Summary | None]:
    """Draw a protocol's mean share of informed peers, with a band of its intervals."""
    series = summarize_series(runs, "informed", "mean", x="since_s", is_fraction=True)
    triples = [(at.value, at.low, at.high) if at else (nan,) * 3 for at in series.values()]
    values, lows, highs = zip(*triples, strict=True)
    panel.plot(list(series), values, **style, markevery=3, markersize=2.5)
    panel.fill_between(list(series), lows, highs, facecolor=style["color"], alpha=0.2)
    return list(series.values())


def _set_time_axis(panel: Any, label: str) -> None:
    panel.set(xscale="log", xlabel=label)
    note_log_scale(panel.xaxis, letters=len(label))
    panel.xaxis.set_major_formatter("{x:g}")
    panel.xaxis.set_minor_formatter(NullFormatter())
    panel.xaxis.get_major_locator().set_params(subs=(1, 3))
