"""The worlds in which scenarios happen: each a module with ``SETTINGS`` and ``run``.

``SETTINGS`` holds every setting with its default. Tables are dicts; a dataclass stands for its
fields, of which a scenario may set some; and ``[{}]`` for a list of tables, which ``tables`` reads.
``run(settings, seed)`` gets them flat (``link.loss``) and returns measures: numbers for the row,
and lists for curves and distributions. ``bench/README.md`` explains the measures.
"""

from typing import Any

from bench.worlds._compat import alias_moved_modules

alias_moved_modules()  # before any harness imports gossipbook

Measures = dict[str, Any]

GTC, IOC = 0, 1
"""Order types in payloads. Packages name them in different modules (``--against``)."""


class Lacks(Exception):
    """The package under test has no such feature: an older commit, with ``--against``."""


class Unsupported(Exception):
    """The world cannot run on this operating system. The message is one sentence for the user."""


def tables(settings: dict[str, Any], name: str) -> list[dict[str, Any]]:
    """The tables of a list, which settings hold by their numbers: ``at.0.do``."""
    found: dict[int, dict[str, Any]] = {}
    for key, value in settings.items():
        match key.split(".", 2):
            case [first, place, part] if first == name:
                found.setdefault(int(place), {})[part] = value
    return [found[place] for place in sorted(found)]
