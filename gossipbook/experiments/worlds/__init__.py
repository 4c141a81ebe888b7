"""Harnesses. The scenario key ``world`` selects a module with ``SETTINGS`` and ``run``.

``SETTINGS`` maps each setting to its default. A dict is a table; a dataclass makes its fields
optional settings, as does ``...``; and ``[{}]`` declares a list of tables, which ``tables`` reads.
``run(settings, seed)`` receives flat settings (``link.loss``) and returns measures: numbers, or
lists for time series and distributions. What never happened is infinite, and None means
unavailable. A harness that needs system programs also has ``why_unavailable()``, and one with a
figure of its own has ``save_figure(rows, path, title=...)``. print_details(rows), if it exists,
is called after the table.
"""

from collections.abc import Sequence
from math import ceil
from typing import Any

Measures = dict[str, Any]

GAPS = "behind_gaps"
"""The measure that counts the deliveries which a gap in a log hides from the other measures."""


class MissingFeature(Exception):
    """The package under test (``--against``) or the environment lacks a required feature."""


class Unsupported(Exception):
    """The harness cannot run on this operating system. The message is shown to the user."""


def module_of(world: str) -> str:
    """Return the name of a harness's module. All but the simulator's exist only in a checkout."""
    return f"{__name__ if world == 'simulated' else 'bench.worlds'}.{world}"


def tables(settings: dict[str, Any], name: str) -> list[dict[str, Any]]:
    """Rebuild a list of tables from its flattened settings, such as ``at.0.do``."""
    found: dict[int, dict[str, Any]] = {}
    for key in settings:
        match key.split(".", 2):
            case [first, index, part] if first == name:
                found.setdefault(int(index), {})[part] = settings[key]
    if not found and settings.get(name) == []:
        return list(settings[name])  # counts as a use
    return [found[index] for index in sorted(found)]


def percentile(values: Sequence[float], percent: int) -> float:
    """Return the given percentile by the nearest-rank method."""
    rank = max(1, ceil(len(values) * percent / 100))
    return sorted(values)[rank - 1]
