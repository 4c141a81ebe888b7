"""Finds the documented, simulated figures that are worse than in another commit.

Each row of `bench/figures.py` runs with one seed, unless its table asks for more. Any change of
behaviour acts like another seed, so a row that seems worse by over a fifth is repeated with five.
If its median is still that much worse, the command fails, unless the changelog states that.
"""

import argparse
import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import NamedTuple

from bench.figures import TABLES, Table
from gossipbook.experiments.command_line import RESULTS
from gossipbook.experiments.measures import caption
from gossipbook.experiments.rows import Row, Rows
from gossipbook.experiments.scenario import ROOT, Scenario, ScenarioError, Settings
from gossipbook.experiments.study import complete
from gossipbook.experiments.summary import summarize

TOLERATED_RATIO = 1.2  # smaller differences are common between seeds
CONFIRMING_SEEDS = 5
CHANGELOG = ROOT / "CHANGELOG.md"


class Figure(NamedTuple):
    """The median of one measure in one row of a table, in both commits."""

    scenario: str
    row: str
    measure: str
    old: float
    new: float
    seeds: int

    @property
    def ratio(self) -> float:
        if self.new == self.old:  # also if both are 0 or infinite
            return 1.0
        return self.new / self.old if self.old else inf

    @property
    def is_worse(self) -> bool:
        return self.ratio > TOLERATED_RATIO

    def __str__(self) -> str:
        shown = caption(self.measure)
        change = f"{shown.format_value(self.old)} -> {shown.format_value(self.new)} {shown.unit}"
        seeds = f", {self.seeds} seeds" if self.seeds > 1 else ""
        return f"x{self.ratio:.2f}  {self.scenario} ({self.row}{seeds}): {self.measure} {change}"


def main(arguments: list[str] | None = None) -> None:
    """Print each figure's ratio, and then the regressions. Exit with 1 unless all are stated."""
    options = _parser().parse_args(arguments)
    tables = [table for table in TABLES if table.scenario().name in options.only]
    figures: list[Figure] = []
    for table in tables:
        try:
            compared = compare(
                table, against=options.against, results=options.results, jobs=options.jobs
            )
        except ScenarioError as error:
            sys.exit(f"{table.command}: {error}")
        print(*compared, sep="\n", end="\n\n", flush=True)
        figures += compared
    worse = [figure for figure in figures if figure.is_worse]
    print(f"{len(worse)} of {len(figures)} figures are worse than in {options.against}")
    for figure in worse:
        print(figure, flush=True)
    changelog = CHANGELOG.read_text()
    unstated = [figure for figure in worse if not is_stated(figure, changelog, options.against)]
    if unstated:
        names = dict.fromkeys(f"`{figure.measure}` of `{figure.scenario}`" for figure in unstated)
        sys.exit(f"mend these regressions, or state them in the changelog: {', '.join(names)}")


def compare(table: Table, *, against: str, results: Path, jobs: int) -> list[Figure]:
    """Return a table's figures, reusing stored runs. Raises ScenarioError if a run fails."""
    scenario = table.scenario()
    stored = Rows(results / f"{scenario.name}.jsonl")

    def figures_of(case: Settings, *, seeds: int) -> list[Figure]:
        selected = replace(scenario, cases=[case], seeds=seeds)
        if problems := complete(selected, stored, jobs=jobs, dask=None, against=[against]):
            raise ScenarioError("\n".join(problems))
        rows = stored.latest(lists=True)
        new = [row for row in rows if row["commit"] == rows[0]["commit"]]
        old = [row for row in rows if row["commit"] != rows[0]["commit"]]
        label = _label(case, scenario)
        return [
            Figure(scenario.name, label, name, _median(old, name), _median(new, name), seeds)
            for name in table.measures
        ]

    figures = []
    for case in scenario.cases:
        row = figures_of(case, seeds=table.seeds)
        if table.seeds < CONFIRMING_SEEDS and any(figure.is_worse for figure in row):
            row = figures_of(case, seeds=CONFIRMING_SEEDS)
        figures += row
    return figures


def is_stated(figure: Figure, changelog: str, commit: str) -> bool:
    """Return whether an item of the changelog's newest release names the scenario and the measure.

    If ``commit`` is that release, its items are about earlier changes, and do not count.
    """
    heading, *items = re.split(r"\n(?:- |\n)", changelog.split("\n## ")[1])
    if commit in heading:
        return False
    return any(f"`{figure.scenario}`" in item and f"`{figure.measure}`" in item for item in items)


def _median(rows: Sequence[Row], measure: str) -> float:
    summary = summarize(rows, measure)
    if summary is None:
        raise ScenarioError(f"no run of {rows[0]['commit']} has a value of {measure}")
    return summary.value


def _label(case: Settings, scenario: Scenario) -> str:
    """Return a row's name, and the settings that tell it from the other rows of that name."""
    name = case.get("case", "")
    namesakes = [other for other in scenario.cases if other.get("case", "") == name]
    varied = [key for key in case if any(other.get(key) != case[key] for other in namesakes)]
    return ", ".join(filter(None, [name, *(f"{key}={case[key]}" for key in varied)]))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m bench.regressions", description=__doc__)
    names = list(dict.fromkeys(table.scenario().name for table in TABLES))
    add = parser.add_argument
    add("--against", required=True, metavar="COMMIT", help="usually the last release")
    add("--only", nargs="+", choices=names, default=names, metavar="NAME", help="these scenarios")
    add("--jobs", type=int, default=2, metavar="N", help="parallel runs (default: one per commit)")
    add("--results", type=Path, default=RESULTS / "figures", metavar="DIR", help="for the rows")
    return parser


if __name__ == "__main__":
    main()
