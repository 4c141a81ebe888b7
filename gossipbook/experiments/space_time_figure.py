"""Draws the chart of a space-time diagram. This imports matplotlib.

The arrows that bring an entry to a peer are bold and in front, so they form the tree along which it
has spread. The more messages of another kind there are, the finer each is drawn.
"""

from __future__ import annotations

from itertools import cycle
from math import ceil, copysign
from statistics import median
from typing import Any

from matplotlib.lines import Line2D
from matplotlib.patches import FancyArrowPatch

from gossipbook.experiments import axes
from gossipbook.experiments.arrows import UPKEEP, Arrow, Chart
from gossipbook.experiments.print_figure import new_figure
from gossipbook.sim.message_content import ANNOUNCEMENT, PUSH, RESPONSE

Point = tuple[float, float]
Style = dict[str, Any]

WIDTH_IN = 7.2
MAX_HEIGHT_IN = 4.05
"""The largest figure has the shape of a slide, 16 to 9."""
MAX_PEER_LABELS = 28
BLUE, GREEN, ORANGE, VERMILION = "#0072b2", "#009e73", "#e69f00", "#d55e00"
COLOURS = ORANGE, "#b03a8c", GREEN, VERMILION, "#56b4e9", "#000000", "#8c6d31"
"""For the kinds that have no colour of their own. They suit the colour-blind, as in our figures."""
OWN_COLOURS = {PUSH: BLUE, RESPONSE: GREEN, ANNOUNCEMENT: ORANGE, "GetEntries": COLOURS[1]}
"""The default protocol looks the same in every diagram."""
UPKEEP_COLOURS = dict(zip(UPKEEP, cycle(("#555555", "#999999", "#7a6fb0", "#6b8e23"))))
FAINT = 0.27
CROWD = 25
"""The number of arrows of one kind above which they are drawn finer."""
LOST_GAP = 0.4
"""How far before its receiver's line a lost message ends, in distances between lines."""
LOST_FLIGHT_S = 0.01
"""The length of a lost message's arrow, if no message has arrived to go by."""
LINE: Style = {"color": "0.5", "linewidth": 0.7}
LACKING_LINE: Style = {"color": "0.62", "linewidth": 0.7, "linestyle": (0, (1, 2.5))}
DOT: Style = {"marker": "o", "markersize": 3, "markerfacecolor": "0.15", "markeredgecolor": "0.15"}


def draw_chart(chart: Chart) -> Any:
    """Return a matplotlib figure in which time runs to the right, and peer 0 is at the top."""
    figure = new_figure(WIDTH_IN, min(MAX_HEIGHT_IN, 1.3 + 0.36 * len(chart.peers)))
    panel = figure.subplots()
    rows = {peer: row for row, peer in enumerate(chart.peers)}
    flights_s = [a.arrives_s - a.sent_s for a in chart.arrows if a.arrives_s is not None]
    flight_s = median(flights_s or [0]) or LOST_FLIGHT_S
    kinds = _kind_styles(chart)
    ends_s = []
    for arrow in chart.arrows:
        start, end = _ends(arrow, rows, flight_s=flight_s)
        style = kinds[arrow.kind] | _emphasis(arrow, crowd=chart.counts[arrow.kind])
        _draw_arrow(panel, start, end, style, is_lost=arrow.arrives_s is None)
        ends_s.append(end[0])
    start_s = min(arrow.sent_s for arrow in chart.arrows)
    _draw_peers(panel, chart, start_s=start_s, end_s=max(*ends_s, start_s + flight_s))
    _add_legend(figure, chart, kinds)
    return figure


def _ends(arrow: Arrow, rows: dict[int, int], *, flight_s: float) -> tuple[Point, Point]:
    """Return where an arrow starts and ends. A lost one takes the usual time, and stops short."""
    start_row, end_row = rows[arrow.sender], rows[arrow.receiver]
    if arrow.arrives_s is not None:
        return (arrow.sent_s, start_row), (arrow.arrives_s, end_row)
    rise = end_row - start_row
    share = 1 - LOST_GAP / max(1, abs(rise))
    end = arrow.sent_s + share * flight_s, end_row - copysign(LOST_GAP, rise)
    return (arrow.sent_s, start_row), end


def _kind_styles(chart: Chart) -> dict[str, Style]:
    """Return each kind's colour, in the legend's order. Dashes tell kinds that must share one."""
    own = OWN_COLOURS | UPKEEP_COLOURS
    styles: dict[str, Style] = {kind: {"color": own[kind]} for kind in own if kind in chart.counts}
    free = [colour for colour in COLOURS if {"color": colour} not in styles.values()]
    spare = [{"color": colour} for colour in free]
    spare += [{"color": c, "linestyle": dashes} for dashes in ("--", ":", "-.") for c in COLOURS]
    return styles | dict(zip(sorted(chart.counts.keys() - own.keys()), cycle(spare)))


def _emphasis(arrow: Arrow, *, crowd: int) -> Style:
    """Return the width, opacity and layer of an arrow, whose kind has ``crowd`` messages."""
    fineness = min(1, (CROWD / crowd) ** 0.4)
    if arrow.is_duplicate:
        return {"linewidth": 0.9 * fineness, "alpha": FAINT, "zorder": 2}
    if arrow.has_entries and arrow.arrives_s is not None:
        return {"linewidth": max(0.7, 1.4 * fineness**0.3), "alpha": 1, "zorder": 5}
    return {"linewidth": 0.9 * fineness, "alpha": max(0.5, fineness), "zorder": 3 + fineness}


def _draw_arrow(panel: Any, start: Point, end: Point, style: Style, *, is_lost: bool) -> None:
    width = style["linewidth"]
    shape = "-" if is_lost else "-|>,head_length=0.5,head_width=0.17"
    shaft: Any = {"arrowstyle": shape, "mutation_scale": 4 + 3 * width, "shrinkA": 0, "shrinkB": 0}
    patch = FancyArrowPatch(start, end, **shaft, **style)
    patch.set_in_layout(False)
    panel.add_artist(patch)
    if is_lost:
        cross = {"markersize": 3 + 2.5 * width, "markeredgewidth": 0.6 + 0.7 * width, "zorder": 6}
        panel.plot(*end, marker="x", linestyle="", color=style["color"], **cross)


def _draw_peers(panel: Any, chart: Chart, *, start_s: float, end_s: float) -> None:
    """Draw the axes, and each peer's line, which is dotted while the peer lacks the entry."""
    margin_s = 0.025 * (end_s - start_s)
    left_s, right_s = start_s - margin_s, end_s + margin_s
    for row, peer in enumerate(chart.peers):
        if chart.entry is None:
            panel.hlines(row, left_s, right_s, zorder=1, **LINE)
            continue
        since_s = max(start_s, chart.informed_s.get(peer, right_s))
        panel.hlines(row, left_s, since_s, zorder=1, **LACKING_LINE)
        if peer in chart.informed_s:
            panel.hlines(row, since_s, right_s, zorder=1, **LINE)
            panel.plot(since_s, row, zorder=4, **LINE, **DOT)
    every = ceil(len(chart.peers) / MAX_PEER_LABELS)
    panel.set_yticks(range(0, len(chart.peers), every), map(str, chart.peers[::every]))
    panel.set(xlim=(left_s, right_s), ylim=(len(chart.peers) - 0.5, -0.5))
    panel.set_xlabel("simulated time (s)", fontsize=9)
    panel.set_ylabel("peer", fontsize=9)
    panel.ticklabel_format(axis="x", useOffset=False)
    panel.tick_params(labelsize=8)
    panel.tick_params(axis="y", length=0)
    panel.spines["left"].set_visible(False)
    panel.grid(False)


def _add_legend(figure: Any, chart: Chart, kinds: dict[str, Style]) -> None:
    """List the kinds with their numbers of messages, and the marks that the diagram has."""
    keys: dict[str, Style] = {
        f"{kind} ({chart.counts[kind]})": {"linewidth": 1.6} | kinds[kind] for kind in kinds
    }
    if duplicates := [arrow for arrow in chart.arrows if arrow.is_duplicate]:
        colours = {kinds[arrow.kind]["color"] for arrow in duplicates}
        colour = colours.pop() if len(colours) == 1 else "black"
        keys[f"duplicate ({len(duplicates)})"] = {"color": colour, "alpha": FAINT}
    if lost_count := sum(arrow.arrives_s is None for arrow in chart.arrows):
        cross = {"marker": "x", "markersize": 5, "markeredgewidth": 1.2}
        fate = "lost or held" if any(arrow.is_held for arrow in chart.arrows) else "lost"
        keys[f"{fate} ({lost_count})"] = {"color": "black", "linestyle": ""} | cross
    if chart.entry is not None:
        keys[f"got the entry ({len(chart.informed_s)} of {len(chart.peers)})"] = LINE | DOT
    handles = [Line2D([], [], **style) for style in keys.values()]
    labels = [axes.literal(label) for label in keys]
    look = {"fontsize": 8, "handlelength": 1.4, "handletextpad": 0.5, "columnspacing": 1.2}
    for columns in range(len(keys), 0, -1):
        legend = figure.legend(handles, labels, loc="outside upper center", ncols=columns, **look)
        if columns == 1 or legend.get_window_extent().width <= figure.bbox.width:
            return
        legend.remove()
