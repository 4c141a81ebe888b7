"""Scenarios: a question as TOML, with defaults, sweeps and sizes, becomes a list of runs.

    about = "How soon does an order reach everybody?"
    world = "simulated"             # a module in bench/worlds; its SETTINGS say what can be set
    seeds = 5                       # seeds 1 to 5
    peers = 32                      # settings of the world, tables included
    link = { loss = 0.1 }
    sweep = { gossip.fanout = [3, 5] }            # every combination is run
    cases = [{ peers = 8, orders = 100 }, { peers = 100, orders = 20 }]  # settings that go together
    show = { x = "peers", y = ["all_s"], by = "gossip.fanout" } # show.py, figure.py
    small = { seeds = 1, peers = 8 }              # what differs in the small form
    python = "mine.py"              # functions of one's own, for worlds that take them

Settings are flat everywhere else: ``link.loss`` is one name.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, is_dataclass, replace
from difflib import get_close_matches
from functools import cache
from importlib import import_module
from itertools import product
from pathlib import Path
from typing import Any

FOLDER = Path(__file__).resolve().parent / "scenarios"
WORLDS = Path(__file__).resolve().parent / "worlds"

Settings = dict[str, Any]


class ScenarioError(Exception):
    """An impossible scenario or option; the message names the possible ones."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """A question: the settings that all runs share, those that vary, and how to show the answer."""

    name: str
    about: str
    world: str
    settings: Settings
    cases: list[Settings] = field(default_factory=lambda: [{}])
    sweep: dict[str, list[Any]] = field(default_factory=dict)
    seeds: int = 3
    show: dict[str, Any] = field(default_factory=dict)
    own: Path | None = None
    """A Python file of your own beside the scenario, with functions for ``at``."""

    def combinations(self) -> list[Settings]:
        """The settings of all runs with one seed."""
        return [
            {**self.settings, **case, **dict(zip(self.sweep, values, strict=True))}
            for case in self.cases
            for values in product(*self.sweep.values())
        ]

    def with_seeds(self, seeds: int) -> Scenario:
        """The same question with seeds 1 to ``seeds``."""
        if type(seeds) is not int or seeds < 1:
            raise ScenarioError(f"seeds = {seeds!r}; give at least 1")
        return replace(self, seeds=seeds)

    def with_values(self, changes: Iterable[tuple[str, list[Any]]]) -> Scenario:
        """The same question with other values, each of them in turn. Cases that set one of these
        names are dropped, with all that they set."""
        new = {
            name: [_checked(self.world, name, one) for one in values] for name, values in changes
        }
        cases = [{}] if any(name in case for case in self.cases for name in new) else self.cases
        return replace(self, cases=cases, sweep={**self.sweep, **new})


def names() -> list[str]:
    """The names of this package's scenarios."""
    return sorted(path.stem for path in FOLDER.glob("*.toml"))


def load(name: str, *, small: bool = False) -> Scenario:
    """Read one of this package's scenarios, or a file of your own. Raises ScenarioError."""
    path = Path(name) if name.endswith(".toml") else FOLDER / f"{name}.toml"
    try:
        return _read(path, tomllib.loads(path.read_text(encoding="utf-8-sig")), small=small)
    except FileNotFoundError:
        raise ScenarioError(
            f"there is no scenario {name!r}{_near(name, names())}; there are {', '.join(names())}, "
            "and any file that ends in .toml"
        ) from None
    except UnicodeDecodeError:
        raise ScenarioError(f"{path}: invalid text; save the file as UTF-8") from None
    except (tomllib.TOMLDecodeError, ScenarioError) as error:
        raise ScenarioError(f"{path}: {error}") from None


def parse_change(text: str) -> tuple[str, list[Any]]:
    """``link.loss=0,0.1`` as a name and its values; lists in brackets, text as it is."""
    name, equals, values = text.partition("=")
    if not equals or not values:
        raise ScenarioError(f"--set {text}: write NAME=VALUE or NAME=VALUE,VALUE")
    try:
        return name, json.loads(f"[{values}]")
    except json.JSONDecodeError:
        return name, values.split(",")


def import_world(name: str) -> Any:
    """The module of a world: ``SETTINGS``, and ``run(settings, seed)``."""
    known = sorted(path.stem for path in WORLDS.glob("*.py") if path.stem[0] != "_")
    if name not in known:
        raise ScenarioError(f"there is no world {name!r}; there are {', '.join(known)}")
    return import_module(f"bench.worlds.{name}")


def _read(path: Path, document: dict[str, Any], *, small: bool) -> Scenario:
    _check_shapes(document)
    smaller = document.pop("small", {})
    if small:
        document = _check_shapes(_merged(document, smaller))
    about, world = document.pop("about", ""), document.pop("world", "simulated")
    seeds, show = document.pop("seeds", 3), document.pop("show", {})
    cases, sweep = document.pop("cases", [{}]), flat(document.pop("sweep", {}))
    own = path.parent / document.pop("python") if "python" in document else None
    if own is not None and not own.exists():
        raise ScenarioError(f"python = {own.name!r}: there is no such file beside it")
    for name, values in sweep.items():
        if not isinstance(values, list) or not values:
            raise ScenarioError(f"sweep: {name} = {values!r}; give a list of values")
    given, *cases = (
        {name: _checked(world, name, value) for name, value in flat(one).items()}
        for one in (document, *cases)
    )
    asked = Scenario(path.stem, about, world, defaults(world) | given, cases, show=show, own=own)
    return asked.with_seeds(seeds).with_values(sweep.items())


def _check_shapes(document: dict[str, Any]) -> dict[str, Any]:
    """Return the document. Raises ScenarioError if a key that is not a setting has a wrong type."""
    for name, value in document.items():
        if name in ("about", "world", "python") and not isinstance(value, str):
            raise ScenarioError(f"{name} = {value!r}; give text in quotes")
        if name in ("small", "show", "sweep") and not isinstance(value, dict):
            raise ScenarioError(f"{name} = {value!r}; give a table")
    cases = document.get("cases", [])
    if not isinstance(cases, list) or not all(isinstance(case, dict) for case in cases):
        raise ScenarioError(f"cases = {cases!r}; give a list of tables")
    return document


def flat(tables: Mapping[str, Any]) -> Settings:
    """Settings in tables as names with dots; the tables of a list are numbered: ``at.0.do``."""
    found: Settings = {}
    for name, value in tables.items():
        if isinstance(value, list) and value and isinstance(value[0], dict):
            value = {str(place): table for place, table in enumerate(value)}
        if isinstance(value, dict):
            found |= {f"{name}.{part}": one for part, one in flat(value).items()}
        else:
            found[name] = value
    return found


@cache
def known_settings(world: str) -> Settings:
    """Every setting of a world with its default; ``...`` if only a scenario may set it."""
    found: Settings = {}
    for name, value in import_world(world).SETTINGS.items():
        if is_dataclass(value):
            found |= {f"{name}.{one.name}": ... for one in fields(value)}
        else:
            found |= {name: ...} if value == [{}] else flat({name: value})
    return found


def defaults(world: str) -> Settings:
    """The settings of a world as it is."""
    return {name: value for name, value in known_settings(world).items() if value is not ...}


def is_setting(world: str, name: str) -> bool:
    """Whether a name in a row of this world is a setting, and not a measure."""
    return re.sub(r"\.\d+\..+", "", name) in known_settings(world)


def _checked(world: str, name: str, value: Any) -> Any:
    """The value; refuse a name that the world does not know, or another kind than its default."""
    known = known_settings(world)
    if not is_setting(world, name):
        near = _near(name, known) or f"; there are {', '.join(defaults(world))}"
        raise ScenarioError(f"there is no setting {name!r}{near}")
    default = known.get(name, ...)
    if type(default) is float and type(value) is int:
        return float(value)
    if default is not ... and type(value) is not type(default):
        raise ScenarioError(f"{name} = {value!r}; give a value such as {default!r}")
    return value


def _merged(document: dict[str, Any], smaller: dict[str, Any]) -> dict[str, Any]:
    """The document with other values; tables of settings are merged, sweeps and cases replaced."""
    merged = dict(document)
    for name, value in smaller.items():
        before = merged.get(name)
        if isinstance(value, dict) and isinstance(before, dict) and name != "sweep":
            value = before | value
        merged[name] = value
    return merged


def _near(name: str, known: Iterable[str]) -> str:
    near = get_close_matches(name, list(known), 1)
    return f" (did you mean {near[0]}?)" if near else ""
