"""The view of a question's rows, and its table. ``figure.py`` draws the same view.

``show`` of a scenario names ``x``, ``y``, ``by`` and the measures of the ``table``; what it leaves
out is chosen from the rows. Runs with different settings never share a median: each combination
besides ``x`` gets its own line.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, fields
from math import inf
from statistics import median
from textwrap import wrap
from typing import Any

from bench.measures import HEADLINES, MEANINGS, REFERENCES, Meaning, meaning
from bench.rows import Row, middle
from bench.scenario import ScenarioError, flat, is_setting

LABELS = "run", "scenario", "world", "commit", "seed"
"""The fields of a row that are neither settings nor measures."""
DEFAULT_COLUMNS, DEFAULT_PANELS = 4, 2


@dataclass(frozen=True, slots=True)
class View:
    """The choices for a table and a figure."""

    x: str
    """Empty for distributions."""
    y: list[list[str]]
    """The measures of each panel, without those that no run has a number for."""
    by: list[str]
    table: list[str]
    lines: Sequence[str] = ()
    stack: bool = False
    log: str = ""
    """Axes that are logarithmic: "x", "y" or "xy"."""
    labels: dict[str, str] = field(default_factory=dict)
    """Other words for settings."""

    def meaning(self, name: str) -> Meaning:
        """The meaning of a name in this figure."""
        label, _, unit = self.labels.get(name, "").rstrip(")").partition(" (")
        return Meaning(label, unit) if label else meaning(name)


def view_of(rows: Sequence[Row], wanted: dict[str, Any]) -> View:
    """The view that a scenario or the command line asks for, completed by the settings that differ
    between runs."""
    if not rows:
        raise ScenarioError("there is nothing to show yet; `run` makes the runs")
    if unknown := sorted(wanted.keys() - {one.name for one in fields(View)}):
        raise ScenarioError(f"show: {unknown[0]!r}; there are {[one.name for one in fields(View)]}")
    settings = _settings(rows)
    varied = [name for name in settings if len({str(row.get(name)) for row in rows}) > 1]
    if unknown := [name for name in wanted.get("lines", []) if name not in REFERENCES]:
        raise ScenarioError(f"show: lines = {unknown[0]!r}; there are {list(REFERENCES)}")
    if not wanted.get("y"):
        wanted = _completed(wanted, rows, varied)
    y = [wanted["y"]] if isinstance(wanted["y"], str) else wanted["y"]
    panels = [panel if isinstance(panel, list) else [panel] for panel in y]
    shown = [name for panel in panels for name in panel]
    x, by = wanted.get("x", ""), wanted.get("by", [])
    by = [by] if isinstance(by, str) else by
    if missing := [name for name in shown if not any(name in row for row in rows)]:
        raise ScenarioError(f"no run has {missing[0]!r}; --y can be {', '.join(measures_of(rows))}")
    if x and not any(x in row for row in rows):
        raise ScenarioError(f"no run has {x!r}; --x can be {', '.join(varied or settings)}")
    if not is_list(rows, x):
        if is_list(rows, shown[0]) and "x" not in wanted:
            x = ""
        elif x not in varied:
            numbers = [name for name in varied if is_number(rows[0].get(name))]
            x = next(iter([*numbers, *varied]), x or ("peers" if "peers" in settings else "commit"))
    by = [name for name in by if name in varied and name != x]
    for name in varied:  # other settings in which runs differ
        known, more = [x, *by], [x, *by, name]
        if name not in known and len(grouped(rows, more)) > len(grouped(rows, known)):
            by.append(name)
    panels = [[name for name in panel if _has_numbers(rows, name)] for panel in panels]
    panels = [panel for panel in panels if panel]
    labels = flat(wanted.get("labels", {}))
    chosen = {"table": shown, **wanted, "x": x, "y": panels, "by": by, "labels": labels}
    return View(**chosen)


def _completed(wanted: dict[str, Any], rows: Sequence[Row], varied: list[str]) -> dict[str, Any]:
    """Choose measures for a scenario that names none: its own first, then the world's main ones."""
    numeric = [name for name in measures_of(rows) if _has_numbers(rows, name)]
    main = numeric  # a world returns its main measures first
    if rows[0]["world"] == "simulated":
        own = [name for name in numeric if name not in MEANINGS]
        main = [*own, *(name for name in HEADLINES if name in numeric)] or numeric
    table = wanted.get("table") or main[:DEFAULT_COLUMNS] or measures_of(rows)
    if not table:
        raise ScenarioError("the runs have no measures; let `play` return a dict of numbers")
    # With an x, even an empty one, lists are drawn against a setting and not as distributions.
    against_setting = {"x": ""} if set(varied) - {"commit"} else {}
    return against_setting | wanted | {"table": table, "y": table[:DEFAULT_PANELS]}


def measures_of(rows: Sequence[Row]) -> list[str]:
    """Return the names of all measures in the rows."""
    others = {*_settings(rows), *LABELS}
    return list(dict.fromkeys(name for row in rows for name in row if name not in others))


def _has_numbers(rows: Sequence[Row], name: str) -> bool:
    return any(map(is_number, pooled(rows, name)))


def _settings(rows: Iterable[Row]) -> list[str]:
    names = dict.fromkeys((name, row["world"]) for row in rows for name in row)
    return [name for name, world in names if name == "commit" or is_setting(world, name)]


def print_table(view: View, rows: Sequence[Row]) -> None:
    """Medians, with the least and the most seed.

    With several commits, the first one's cells end in a ratio to each of the others, as "x0.80".
    """
    keys = [*view.by, *([view.x] if view.x and not is_list(rows, view.x) else [])]
    lines = []
    for key, group in grouped(rows, keys):
        cells = [_cell(name, group, rows) for name in view.table]
        lines.append([*map(Meaning.words, map(view.meaning, keys), key), *cells, str(len(group))])
    widths = [max(12, *map(len, column)) for column in zip(*lines, strict=True)]
    names = [*(view.meaning(name).axis for name in (*keys, *view.table)), "runs"]
    heads = [wrap(name, width) for name, width in zip(names, widths, strict=True)]
    depth = max(map(len, heads))
    heads = [[""] * (depth - len(one)) + one for one in heads]
    for line in (*zip(*heads, strict=True), *lines):
        print("  ".join(map(str.rjust, line, widths)).rstrip())
    ours, *others = _commits(rows)
    if others:
        print(f"x: {ours} divided by {', then by '.join(others)}; median of the seeds' ratios")
    print(flush=True)


def _cell(name: str, group: Sequence[Row], rows: Sequence[Row]) -> str:
    values = pooled(group, name)
    if not all(map(is_number, values)):
        return str(values[0]) if len(set(map(str, values))) == 1 else "differ"
    if not values:
        return "-"
    low, usual, high = map(meaning(name).words, spread(group, name))
    text = usual if low == high else f"{usual} ({low}-{high})"
    ours, *others = _commits(rows)
    if group[0]["commit"] != ours:
        return text  # ratios stand beside the checkout's figures
    return " ".join([text, *(_ratio(name, group, rows, commit) for commit in others)])


def _ratio(name: str, group: Sequence[Row], rows: Sequence[Row], commit: str) -> str:
    """Format the median ratio of these runs to a commit's runs with the same settings and seed."""
    same = ["seed", *(setting for setting in _settings(rows) if setting != "commit")]

    def key(row: Row) -> str:
        return str([row.get(setting) for setting in same])

    theirs = {key(row): middle(pooled([row], name)) for row in rows if row["commit"] == commit}
    pairs = [(middle(pooled([row], name)), theirs.get(key(row))) for row in group]
    # A seed in which only the other commit measured 0 counts: to skip it would hide a regression.
    ratios = [
        value / other if other else inf if value else 1.0
        for value, other in pairs
        if value is not None and other is not None
    ]
    if not ratios:
        return "x-"
    ratio = median(ratios)
    return f"x{ratio:.2g}" if 0 < ratio < 0.1 else f"x{ratio:.2f}"


def _commits(rows: Iterable[Row]) -> list[str]:
    return list(dict.fromkeys(row["commit"] for row in rows))


def spread(rows: Sequence[Row], name: str) -> tuple[float, float, float]:
    """The median of all that was measured, and the least and the greatest median of a run."""
    runs = [one for row in rows if (one := middle(pooled([row], name))) is not None]
    return min(runs), median(pooled(rows, name)), max(runs)


def pooled(rows: Iterable[Row], name: str) -> list[Any]:
    """The values of all rows, those within lists included."""
    values = (row.get(name) for row in rows)
    lists = (value if isinstance(value, list) else [value] for value in values)
    return [value for one in lists for value in one if value is not None]


def grouped(rows: Sequence[Row], names: Sequence[str]) -> list[tuple[tuple[Any, ...], list[Row]]]:
    """Rows that share these settings, in the order of their values; commits as they were asked."""
    groups: dict[tuple[Any, ...], list[Row]] = {}
    for row in rows:
        values = (row.get(name) for name in names)
        key = tuple(tuple(value) if isinstance(value, list) else value for value in values)
        groups.setdefault(key, []).append(row)
    order = _commits(rows)

    def place(part: Any) -> tuple[int, float, str]:
        if part in order:
            return 0, order.index(part), ""
        return (0, part, "") if is_number(part) else (1, 0, str(part))

    return sorted(groups.items(), key=lambda item: list(map(place, item[0])))


def is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def is_list(rows: Sequence[Row], name: str) -> bool:
    """Whether this is a measure with lists. A setting may be a list, too: the bounds of a
    latency."""
    listed = any(isinstance(row.get(name), list) for row in rows)
    return listed and not is_setting(rows[0]["world"], name)
