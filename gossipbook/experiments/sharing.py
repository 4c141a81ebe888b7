"""Finds the runs of a study that one execution can serve, such as the baseline of several panels.

Each keeps its own row. Runs that measure the machine are never shared: their results vary, and
equal cases are how a user sees by how much.
"""

from collections.abc import Iterable

from gossipbook.experiments.rows import Run


def share_executions(runs: Iterable[Run]) -> dict[str, list[Run]]:
    """Group the runs that must have equal results, by the id of the first in each group."""
    groups: dict[str, list[Run]] = {}
    for run in runs:
        key = _without_case(run).id if _is_deterministic(run) else run.id
        groups.setdefault(key, []).append(run)
    return {group[0].id: group for group in groups.values()}


def _is_deterministic(run: Run) -> bool:
    """Return whether a run has only simulated measures. A load also has CPU time and memory."""
    return run.world == "simulated" and not run.settings["load.seconds"]


def _without_case(run: Run) -> Run:
    return run._replace(settings=run.settings | {"case": ""}, repetition=0)
