"""Draws the chart of a space-time diagram. This imports matplotlib.

The arrows that bring an entry to a peer are bold and in front, so they form the tree along which it
has spread. The more messages of another kind there are, the finer each is drawn.
"""

from itertools import cycle
from math import ceil, copysign, inf
from typing import Any

from matplotlib.lines import Line2D
from matplotlib.patches import FancyArrowPatch

from gossipbook.experiments import axes
from gossipbook.experiments.arrows import Arrow, Chart
from gossipbook.experiments.print_figure import new_figure
from gossipbook.experiments.space_time_faults import RED, Style, draw_faults
from gossipbook.experiments.space_time_selection import UPKEEP
from gossipbook.sim.message_content import ANNOUNCEMENT, PUSH, RESPONSE

Point = tuple[float, float]

WIDTH_IN = 7.2
MAX_HEIGHT_IN = 4.05
"""The largest figure has the shape of a slide, 16 to 9."""
MAX_PEER_LABELS = 28
BLUE, GREEN, ORANGE, VERMILION = "#0072b2", "#009e73", "#e69f00", "#d55e00"
COLOURS = ORANGE, "#b03a8c", GREEN, VERMILION, "#56b4e9", "#000000", "#8c6d31"
"""For the kinds that have no colour of their own. They suit the colour-blind, as in our figures."""
OWN_COLOURS = {PUSH: BLUE, RESPONSE: GREEN, ANNOUNCEMENT: ORANGE, "GetEntries": COLOURS[1]}
"""The default protocol looks the same in every diagram."""
MUTED_COLOURS = "#555555", "#999999", "#7a6fb0", "#6b8e23", "#2f4f6f", "#bc8f8f", "#5f9ea0"
UPKEEP_COLOURS = dict(zip(UPKEEP, cycle(MUTED_COLOURS)))
FAINT = 0.27
CROWD = 25
"""The number of arrows of one kind above which they are drawn finer."""
LOST_GAP = 0.4
"""How far before its receiver's line a lost message ends, in distances between lines."""
LINE: Style = {"color": "0.5", "linewidth": 0.7}
LACKING_LINE: Style = {"color": "0.62", "linewidth": 0.7, "linestyle": (0, (1, 2.5))}
DOT: Style = {"marker": "o", "markersize": 3, "markerfacecolor": "0.15", "markeredgecolor": "0.15"}
RING: Style = {"marker": "o", "markersize": 6, "markerfacecolor": "white", "markeredgecolor": RED}
MISSED_LINE: Style = {"color": RED, "linewidth": 1.1, "linestyle": (0, (1, 1.6))}


def draw_chart(chart: Chart) -> Any:
    """Return a matplotlib figure in which time runs to the right, and peer 0 is at the top."""
    figure = new_figure(WIDTH_IN, min(MAX_HEIGHT_IN, 1.3 + 0.36 * len(chart.peers)))
    panel = figure.subplots()
    rows = {peer: row for row, peer in enumerate(chart.peers)}
    kinds = _kind_styles(chart)
    for arrow in chart.arrows:
        start, end = _ends(arrow, rows, flight_s=chart.flight_s)
        style = kinds[arrow.kind] | _emphasis(arrow, crowd=chart.counts[arrow.kind])
        _draw_arrow(panel, start, end, style, is_lost=arrow.arrives_s is None)
    _draw_axes(panel, chart)
    for row in rows.values():
        _draw_peer(panel, chart, row)
    fault_keys = draw_faults(panel, chart)
    _add_legend(figure, _message_keys(chart, kinds) | _entry_keys(chart) | fault_keys)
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


def _draw_peer(panel: Any, chart: Chart, row: int) -> None:
    """Draw a peer's line: dotted while it lacks the entry, and also red if that lasts."""
    left_s, right_s = panel.get_xlim()
    if chart.entry is None:
        panel.hlines(row, left_s, right_s, zorder=1, **LINE)
        return
    lacks_since_s = left_s
    for since_s, until_s in chart.holdings[chart.peers[row]]:
        got_s = chart.start_s if since_s == -inf else since_s
        panel.hlines(row, min(lacks_since_s, got_s), got_s, zorder=1, **LACKING_LINE)
        panel.hlines(row, max(left_s, since_s), min(until_s, right_s), zorder=1, **LINE)
        panel.plot(got_s, row, zorder=4, **LINE, **DOT)
        if until_s > chart.end_s:
            return
        panel.plot(until_s, row, zorder=7, markeredgewidth=1.3, **RING)
        lacks_since_s = until_s
    panel.hlines(row, lacks_since_s, right_s, zorder=1, **MISSED_LINE)


def _draw_axes(panel: Any, chart: Chart) -> None:
    margin_s = 0.025 * (chart.end_s - chart.start_s)
    left_s, right_s = chart.start_s - margin_s, chart.end_s + margin_s
    every = ceil(len(chart.peers) / MAX_PEER_LABELS)
    panel.set_yticks(range(0, len(chart.peers), every), map(str, chart.peers[::every]))
    panel.set(xlim=(left_s, right_s), ylim=(len(chart.peers) - 0.5, -0.5))
    panel.set_xlabel(_time_label(chart), fontsize=9)
    panel.set_ylabel("peer", fontsize=9)
    panel.ticklabel_format(axis="x", useOffset=False)
    panel.tick_params(labelsize=8)
    panel.tick_params(axis="y", length=0)
    panel.spines["left"].set_visible(False)
    panel.grid(False)


def _time_label(chart: Chart) -> str:
    parts = ["simulated time (s)"]
    if (end_s := chart.run_end_s) is not None:
        if any((arrow.arrives_s or 0) > end_s for arrow in chart.arrows):
            parts.append(f"arrivals after {end_s:.3f} s are only scheduled")
        elif end_s > chart.end_s + 1:
            parts.append(f"the run lasts until {end_s:.0f} s")
    if chart.omitted:
        parts.append(f"messages not drawn: {', '.join(chart.omitted)}")
    return "; ".join(parts)


def _message_keys(chart: Chart, kinds: dict[str, Style]) -> dict[str, Style]:
    """Return the legend's keys for the kinds and fates of messages, with their numbers."""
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
        label = f"{fate} ({lost_count})"
        if dead_count := sum(arrow.is_link_dead for arrow in chart.arrows):
            share = "" if dead_count == lost_count else f", {dead_count} of them"
            label += f"{share} on links that died with their peer"
        keys[label] = {"color": "black", "linestyle": ""} | cross
    return keys


def _entry_keys(chart: Chart) -> dict[str, Style]:
    """Return the legend's keys for the peers that have, have lost and lack the entry."""
    if chart.entry is None:
        return {}
    name = str(chart.entry) if chart.has_other_entries else "the entry"
    count = f"{chart.holder_count} of {len(chart.peers)}"
    if chart.final_holder_count != chart.holder_count:
        count += f"; {chart.final_holder_count} when the run ends"
    holdings = chart.holdings.values()
    have_all_kept_it = chart.holder_count == sum(map(bool, holdings))
    label = f"got {name}" if have_all_kept_it else f"got {name} and still has it"
    keys = {f"{label} ({count})": LINE | DOT}
    if any(chart.start_s <= held.end_s <= chart.end_s for periods in holdings for held in periods):
        keys["loses it"] = RING | {"linestyle": "", "markeredgewidth": 1.3}
    if lacking := sum(all(held.end_s <= chart.end_s for held in periods) for periods in holdings):
        keys[f"lacks it ({lacking})"] = MISSED_LINE
    return keys


def _add_legend(figure: Any, keys: dict[str, Style]) -> None:
    handles = [Line2D([], [], **style) for style in keys.values()]
    labels = [axes.literal(label) for label in keys]
    look = {"fontsize": 8, "handlelength": 1.4, "handletextpad": 0.5, "columnspacing": 1.2}
    for columns in range(len(keys), 0, -1):
        legend = figure.legend(handles, labels, loc="outside upper center", ncols=columns, **look)
        if columns == 1 or legend.get_window_extent().width <= figure.bbox.width:
            return
        legend.remove()
