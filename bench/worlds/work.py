"""The bytecodes per operation of deterministic workloads, and the functions in which two commits
differ. Unlike CPU time, a count shows a change of 1 % in one run, even on a busy machine.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from bench.worlds import Measures, _workloads
from gossipbook.errors import UsageError


class Workload(NamedTuple):
    """A workload, its size at a ``scale`` of 1, and what counts as one operation."""

    run: Callable[[int, int], _workloads.Work]
    size: int
    operation: str


SETTINGS: dict[str, Any] = {
    "workload": "lone",
    "scale": 1.0,  # multiplies the workload's size
}
WORKLOADS = {
    "idle": Workload(_workloads.idle, 20, "second and peer"),
    "lone": Workload(_workloads.lone, 15, "order"),
    "guests": Workload(_workloads.guests, 8, "order"),
    "batches": Workload(_workloads.batches, 8, "order"),
    "gossip": Workload(_workloads.gossip, 30, "order and peer"),
    "example": Workload(_workloads.example, 1, "example"),
    "converge": Workload(_workloads.converge, 50, "peer"),
    "start": Workload(_workloads.start, 1, "program"),
}
TOLERATED_GROWTH = 0.02  # the rule of tests/README.md
LEAST_CHANGE = 0.0001  # of a workload's total: the last digit of its ratio
LISTED_FUNCTIONS = 5  # in each direction

Row = dict[str, Any]


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return a workload's bytecodes per operation, in total and by function."""
    name = settings["workload"]
    if name not in WORKLOADS:
        raise UsageError(f"unknown workload {name!r}; use one of {', '.join(WORKLOADS)}")
    workload = WORKLOADS[name]
    size = max(1, round(workload.size * settings["scale"]))
    counts, operations = workload.run(size, seed)
    return {
        "bytecodes": sum(counts.values()) / operations,
        "operation": workload.operation,
        "functions": {function: count / operations for function, count in counts.items()},
    }


def print_details(rows: Sequence[Row]) -> None:
    """Print each workload's ratio of the first commit to each other one, with the functions that
    changed most. Only the seeds for which both commits have a result count.
    """
    ours, *others = dict.fromkeys(row["commit"] for row in rows)
    runs: dict[tuple[str, float, str], dict[int, Row]] = defaultdict(dict)
    for row in rows:
        if "functions" in row:
            runs[row["workload"], row["scale"], row["commit"]][row["seed"]] = row
    for (workload, scale, commit), old in runs.items():
        new = runs.get((workload, scale, ours), {})
        seeds = sorted(old.keys() & new.keys())
        if commit in others and seeds:
            name = workload if scale == 1 else f"{workload} at scale {scale:g}"
            _print_comparison(
                f"{name}, ratio to {commit}",
                old=_mean_counts([old[seed] for seed in seeds]),
                new=_mean_counts([new[seed] for seed in seeds]),
            )


def _mean_counts(rows: list[Row]) -> dict[str, float]:
    means: dict[str, float] = defaultdict(float)
    for row in rows:
        for function, count in row["functions"].items():
            means[function] += count / len(rows)
    return means


def _print_comparison(title: str, *, old: dict[str, float], new: dict[str, float]) -> None:
    total = sum(old.values())
    ratio = sum(new.values()) / total
    remark = "; this growth needs a stated reason" if ratio > 1 + TOLERATED_GROWTH else ""
    print(f"\n{title}: {ratio:.4f}{remark}")
    growth = _growth(old=old, new=new)
    ranked = sorted(growth, key=lambda function: (-abs(growth[function]), function))
    grown = [function for function in ranked if growth[function] >= LEAST_CHANGE * total]
    shrunk = [function for function in ranked if growth[function] <= -LEAST_CHANGE * total]
    for function in grown[:LISTED_FUNCTIONS] + shrunk[:LISTED_FUNCTIONS]:
        print(f"{100 * growth[function] / total:+8.2f} % {growth[function]:+12,.1f}  {function}")


def _growth(*, old: dict[str, float], new: dict[str, float]) -> dict[str, float]:
    """Return by how much each function has grown. One that has vanished counts as moved if a new
    function has its name, in any file or class; among several, to the one with the nearest count.
    """
    added = defaultdict(list)
    for function in sorted(new.keys() - old.keys()):
        added[_bare_name(function)].append(function)
    growth = defaultdict(float, new)
    for function, count in old.items():
        namesakes = [] if function in new else added[_bare_name(function)]
        successor = min(namesakes, key=lambda name: abs(growth[name] - count), default=function)
        growth[successor] -= count
    return growth


def _bare_name(function: str) -> str:
    return function.replace(":", ".").rpartition(".")[2]
