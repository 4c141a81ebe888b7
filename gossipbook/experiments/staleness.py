"""Compares the rows of a study's latest ``run`` with its scenario as it is now.

``show`` takes its title and labels from the file, and its rows from the latest run. If the file has
since gone from no loss to 30 %, the figure would claim a result that nobody has measured. The same
can happen after ``run --set``. So any difference in what is run gets a note, whatever its cause.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from gossipbook.experiments.archive import Code, current_digest
from gossipbook.experiments.rows import NAMESAKES, Row, Rows, Run
from gossipbook.experiments.scenario import (
    Scenario,
    ScenarioError,
    Settings,
    canonical,
    defaults,
    is_setting,
    load,
)


def staleness_notes(name: str, stored: Rows) -> Iterator[str]:
    """Yield a note for each way in which the latest rows are not those of the named scenario."""
    rows = stored.latest(lists=True, missing=True)
    if not rows:
        return
    try:
        scenario = load(name)
        if differences := _differences(scenario, rows):
            yield (
                f"note: these rows differ from {name} in {', '.join(differences)}, through an edit "
                "or an option of the latest run; use `run` for the scenario as it is written"
            )
        if _has_code_changed(scenario, rows, stored):
            yield (
                "note: your functions, your inputs or gossipbook have changed since these rows "
                "were measured; use `run` to measure again"
            )
    except (ScenarioError, OSError) as error:  # rows stay readable without their scenario
        yield f"note: cannot compare these rows with their scenario: {error}"


def _differences(scenario: Scenario, rows: Sequence[Row]) -> list[str]:
    """Return the keys of the scenario that the rows do not match."""
    if rows[0]["world"] != scenario.world:
        return ["world"]
    usual = defaults(scenario.world)  # a row may be older than a setting
    measured = [usual | _settings_of(row) for row in rows]
    written = scenario.combinations()
    differences = []
    cases = {run.get("case") for run in measured}
    if cases < {run.get("case") for run in written}:
        differences.append("the number of cases")
        written = [run for run in written if run.get("case") in cases]
    names = list(dict.fromkeys(name for run in (*written, *measured) for name in run))
    if _values(measured, names) != _values(written, names):
        changed = [name for name in names if _values(measured, [name]) != _values(written, [name])]
        differences += changed or ["the combinations of settings"]
    if max(row["seed"] for row in rows) != scenario.seeds:
        differences.append("seeds")
    return differences


def _has_code_changed(scenario: Scenario, rows: Sequence[Row], stored: Rows) -> bool:
    """Return whether the same runs would have another archive now.

    The first row decides: it is never one of ``--against``, and its id covers the archive.
    """
    cases = [_settings_of(row) for row in rows if row["seed"] == 1]
    as_run = replace(scenario, settings={}, cases=cases, sweep={}, seeds=1)
    first = rows[0]
    code = Code(first["commit"], current_digest(as_run, results=stored.path.parent), archive=b"")
    run = Run(first["world"], _settings_of(first), first["seed"], code)
    return not stored.is_row_of(first, run)


def _settings_of(row: Row) -> Settings:
    names = [name for name in row if name not in row.get(NAMESAKES, ())]
    return {name: row[name] for name in names if is_setting(row["world"], name)}


def _values(runs: Sequence[Settings], names: Sequence[str]) -> set[str]:
    """Return the distinct combinations that the runs have of these settings."""
    return {canonical([run.get(name) for name in names]) for run in runs}
