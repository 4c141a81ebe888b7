"""Draws the faults of a space-time diagram: outages as bars on a peer's line, and partitions as
bands in which each group has a tint.
"""

from collections.abc import Iterable
from itertools import cycle, groupby
from textwrap import shorten
from typing import Any

from gossipbook.experiments.arrows import Chart
from gossipbook.sim.history import Cause, Outage, Split

Style = dict[str, Any]

RED = "#c1121f"
BARS = {
    Cause.CRASHED: RED,
    Cause.LEFT: "0.3",
    Cause.ASLEEP: "#a79bd8",
    Cause.UNLINKED: "#f6cdd0",
}
TINTS = "#fbe7b2", "#d5ecd4", "#ecdcf0", "#e8d9c8"
OTHERS_TINT = "#e4eef6"
RESTARTS = {"kept": "restarts", "lost": "restarts, store lost", "stale": "restarts, store stale"}
MAX_LABELS = 6
"""More restarts or partitions than this get no texts, which would cover the diagram."""
MAX_GROUP_LETTERS = 70


def draw_faults(panel: Any, chart: Chart) -> dict[str, Style]:
    """Draw the faults on a panel whose limits are set, and return their keys for the legend."""
    keys: dict[str, Style] = {}
    for outage in chart.outages:
        keys[outage.cause.value] = _draw_outage(panel, outage, chart)
    restarts = [outage for outage in chart.outages if outage.store and outage.end_s <= chart.end_s]
    if len(restarts) <= MAX_LABELS:
        for outage in restarts:
            _label_restart(panel, outage, chart)
    for number, split in enumerate(chart.splits, 1):
        _draw_split(panel, split, chart.peers)
        key = "partition"
        if len(chart.splits) <= MAX_LABELS:
            name = key if len(chart.splits) == 1 else f"partition {number}"
            middle_s = sum(_visible_s(panel, split)) / 2
            above = {"transform": panel.get_xaxis_transform(), "ha": "center", "va": "bottom"}
            panel.text(middle_s, 1, name.split()[-1], fontsize=7.5, **above)
            key = f"{name}: {_describe(split, chart.peers)}"
        keys[key] = _bar(TINTS[0], width=7)
    return keys


def _draw_outage(panel: Any, outage: Outage, chart: Chart) -> Style:
    row, width = chart.peers.index(outage.peer), min(7, 130 / len(chart.peers))
    style = _bar(BARS[outage.cause], width=width)
    # Ticks at the ends keep an outage visible that takes no time.
    ticks = {"marker": "|", "markersize": 2 * width, "markeredgewidth": 2, "zorder": 6}
    if outage.cause is not Cause.UNLINKED:
        panel.plot([outage.start_s, outage.end_s], [row, row], linestyle="", **style, **ticks)
    layer = 0.8 if outage.cause in (Cause.UNLINKED, Cause.ASLEEP) else 1.5  # the line has 1
    panel.plot(_visible_s(panel, outage), [row, row], zorder=layer, **style)
    return style


def _label_restart(panel: Any, outage: Outage, chart: Chart) -> None:
    assert outage.store is not None
    text = RESTARTS[outage.store]
    has_lost = any(held.end_s == outage.end_s for held in chart.holdings.get(outage.peer, ()))
    if has_lost and outage.store == "kept":
        text += ", entry was not written"
    if outage.start_s == outage.end_s:
        text = f"{'crashes' if outage.cause is Cause.CRASHED else 'stops'} and {text}"
    is_late = outage.end_s - chart.start_s > 0.7 * (chart.end_s - chart.start_s)
    panel.annotate(
        text,
        (outage.end_s, chart.peers.index(outage.peer)),
        xytext=(-4 if is_late else 4, -6),
        textcoords="offset points",
        ha="right" if is_late else "left",
        va="top",
        fontsize=7.5,
        color=RED,
        zorder=5.5,
        bbox={"facecolor": "white", "edgecolor": "none", "alpha": 0.85, "pad": 0.6},
        in_layout=False,
    )


def _draw_split(panel: Any, split: Split, peers: list[int]) -> None:
    """Tint each peer's row by its group. The row of a bridge has a stripe for each of its own."""
    times_s = _visible_s(panel, split)
    for row, peer in enumerate(peers):
        groups = zip(split.partition.groups, cycle(TINTS))
        tints = [tint for group, tint in groups if peer in group] or [OTHERS_TINT]
        for stripe, tint in enumerate(tints):
            top = row - 0.5 + stripe / len(tints)
            panel.fill_between(times_s, top, row + 0.5, color=tint, linewidth=0, zorder=0)
    panel.vlines(times_s, -0.5, len(peers) - 0.5, color="0.4", linewidth=0.6, linestyle="--")


def _describe(split: Split, peers: list[int]) -> str:
    """Return the groups as "0-2 | 3, 5", and which direction a one-way partition cuts."""
    partition = split.partition
    others = frozenset(peers) - partition.members
    groups = partition.groups if partition.one_way else (*partition.groups, others)
    text = shorten(" | ".join(_ranges(group) for group in groups if group), MAX_GROUP_LETTERS)
    return f"{text} can hear the rest, but not reach it" if partition.one_way else text


def _ranges(peers: Iterable[int]) -> str:
    parts = []
    for _, pairs in groupby(enumerate(sorted(peers)), lambda pair: pair[1] - pair[0]):
        first, *more = (peer for _, peer in pairs)
        parts.append(f"{first}-{more[-1]}" if more else str(first))
    return ", ".join(parts)


def _visible_s(panel: Any, fault: Outage | Split) -> tuple[float, float]:
    left_s, right_s = panel.get_xlim()
    return max(left_s, fault.start_s), min(right_s, fault.end_s)


def _bar(colour: str, *, width: float) -> Style:
    return {"color": colour, "linewidth": width, "solid_capstyle": "butt"}
