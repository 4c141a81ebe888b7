"""The failures of runs: why a result cannot be stored, and whether every run would fail too.

A study ends at its first result if that shows that no run can succeed. That is so if every run has
an invalid setting, or a function that cannot be imported or does not take its arguments. It is also
so if a measure's name or type is invalid, and all runs have the same ``play`` and ``measures``.
"""

import re
from collections.abc import Sequence
from typing import Any

from gossipbook.experiments.preflight import fails_every_check
from gossipbook.experiments.rows import LABELS, Run
from gossipbook.experiments.scenario import Scenario, is_setting, may_be_measure

MEASURING = "play", "measures"
"""The settings whose functions return measures."""


def failure_of(run: Run, result: dict[str, Any]) -> str | None:
    """Return why a run's result cannot be stored, if there is a reason."""
    if "lacks" in result:
        return f"{run.code.commit} lacks {result['lacks']}"
    if name := _misnamed_measure(run, result):
        return f"the measure {name!r} has the name of a setting; rename it"
    if "error" not in result:
        return None
    # An object's address differs between processes, and would make equal failures look distinct.
    return re.sub(r" at 0x[0-9a-fA-F]+(?=[>,;])", "", result["error"])


def is_shared(
    result: dict[str, Any],
    scenario: Scenario,
    runs: Sequence[Run],
    *,
    context: dict[str, Any],
    dask: str | None,
) -> bool:
    """Return whether one failed result shows that none of the runs can succeed.

    Either all get their invalid measures from the same functions, or all fail the checks that need
    no run. Any other exception may be due to a seed.
    """
    if "is_incident" in result:  # such as a lost worker
        return False
    if "invalid_measures" in result or all(_misnamed_measure(run, result) for run in runs):
        return len({tuple(map(run.settings.get, MEASURING)) for run in runs}) == 1
    codes = {run.code.digest: run.code for run in runs}.values()
    return all(fails_every_check(scenario, code, context=context, dask=dask) for code in codes)


def _misnamed_measure(run: Run, result: dict[str, Any]) -> str | None:
    """Return a measure of the result whose name this run's row cannot have."""
    names: list[str] = list(result.get("measures", ()))
    for name in names:
        is_reserved = is_setting(run.world, name) and not may_be_measure(name)
        if is_reserved or name in LABELS or name in run.settings:
            return name
    return None
