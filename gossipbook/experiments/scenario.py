"""Scenarios: parses settings, sweeps and cases, from TOML or a mapping, into a list of runs.

``docs/reference/experiments.md`` defines the keys.
After parsing, settings are flat: ``link.loss`` is a single key.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, is_dataclass, replace
from difflib import get_close_matches
from functools import cache
from importlib import import_module
from itertools import product
from math import prod
from pathlib import Path
from typing import Any

from gossipbook.errors import UsageError
from gossipbook.experiments.measures import is_range
from gossipbook.experiments.python_values import FANOUT, MOST_RUNS, Converter, takes_function
from gossipbook.experiments.worlds import module_of
from gossipbook.experiments.worlds._settings import ALL_WITNESSES, PARAMS, SWITCHES
from gossipbook.util.toml import read_table

ROOT = Path(__file__).resolve().parents[2]
"""The folder that contains the package. A checkout adds scenarios and harnesses in ``bench``."""
FOLDER = ROOT / "bench" / "scenarios"
WORLDS = ROOT / "bench" / "worlds"
GROUPS = {
    "start": "Start here",
    "gossip": "Gossip and faults, in simulated time",
    "finality": "Finality and rollbacks, in simulated time",
    "network": "Real peers in processes",
    "cost": "CPU time, memory and disk",
    "": "Other",
}
"""The values of a scenario's ``group`` with their headings, in the order of ``bench list``."""
WHOLE_SCENARIO_KEYS = "seeds", "world", "python", "inputs", "parallel"

Settings = dict[str, Any]


class ScenarioError(UsageError):
    """A scenario or command-line option is invalid. The message gives the valid choices."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """A benchmark definition: fixed settings, varied settings, and how to show the results."""

    name: str
    about: str
    world: str
    settings: Settings
    cases: list[Settings] = field(default_factory=lambda: [{}])
    sweep: dict[str, list[Any]] = field(default_factory=dict)
    seeds: int = 3
    show: dict[str, Any] = field(default_factory=dict)
    own: Path | None = None
    """The user's Python file with custom events and measures, relative to the scenario file."""
    group: str = ""
    parallel: bool = False
    panels: dict[str, dict[str, Any]] = field(default_factory=dict)
    """The ``show`` of each panel, by the ``case`` of its runs."""
    folder: Path = Path()
    """The folder of the user's modules and ``inputs``."""
    inputs: Sequence[str] = ()
    pickled: str = ""
    """The functions that no module has, as one pickle in hex."""
    given: Sequence[tuple[str, Any]] = ()
    """The settings and values that the user has given, which the runs must use."""
    notices: Sequence[str] = ()

    def combinations(self) -> list[Settings]:
        """Return the runs' distinct settings: each case with each combination of the sweep.

        Raises ScenarioError, before it lists any, if the study has too many runs.
        """
        count = len(self.cases) * prod(map(len, self.sweep.values()))
        if count * self.seeds > MOST_RUNS:
            raise ScenarioError(
                f"{count:,} combinations with {self.seeds:,} seeds; a study has at most "
                f"{MOST_RUNS:,} runs, so use fewer seeds or values"
            )
        combinations = (
            {**self.settings, **case, **dict(zip(self.sweep, values, strict=True))}
            for case in self.cases
            for values in product(*self.sweep.values())
        )
        distinct: dict[str, Settings] = {}
        for settings in combinations:
            if settings.get(FANOUT) is None:
                settings.pop(FANOUT, None)
            switches = {
                name: bool(settings[name]) for name in SWITCHES if settings.get(name) in (0, 1)
            }
            distinct.setdefault(canonical(sorted((settings | switches).items())), settings)
        return list(distinct.values())

    def respelt_settings(self) -> list[str]:
        """Return the settings that the sweep or the cases give one value in several spellings."""
        names = dict.fromkeys(name for case in self.cases for name in case)
        cases = [self.settings | case for case in self.cases]
        values = {name: [case.get(name) for case in cases] for name in names} | self.sweep
        return [
            name
            for name, given in values.items()
            if len(set(map(str, given))) > 1 and len(set(map(canonical, given))) == 1
        ]

    def with_seeds(self, seeds: int) -> Scenario:
        """Return a copy that runs seeds 1 to ``seeds``."""
        if type(seeds) is not int or seeds < 1:
            raise ScenarioError(f"seeds = {seeds!r}; give at least 1")
        return replace(self, seeds=seeds)

    def with_cases(self, wanted: Sequence[str]) -> Scenario:
        """Return a copy with only the cases or panels of these names. Raises ScenarioError."""
        runs = self.combinations()
        known = list(dict.fromkeys(run["case"] for run in runs if run.get("case")))
        for name in wanted:
            if name not in known:
                remedy = f"use one of {known}" if known else "this scenario names none, so omit it"
                raise ScenarioError(f"unknown case {name!r}{_suggestion(name, known)}; {remedy}")
        # A value that another case has too may be meant for that one, and so need not be used.
        others = [run for run in runs if run.get("case") not in wanted]
        given = [item for item in self.given if not any(item in run.items() for run in others)]
        if "case" in self.sweep:
            swept = [name for name in known if name in wanted]
            return replace(self, sweep=self.sweep | {"case": swept}, given=given)
        cases = [case for case in self.cases if (self.settings | case).get("case") in wanted]
        return replace(self, cases=cases, given=given)

    def with_values(self, changes: Iterable[tuple[str, list[Any]]]) -> Scenario:
        """Return a copy that sweeps the given settings over the given values.

        They override the values of named cases. Unnamed cases that have one of them are dropped.
        """
        new: dict[str, list[Any]] = {}
        for name, values in changes:
            new.setdefault(name, []).extend(_checked(self.world, name, value) for value in values)
        cases = self.cases
        notices = list(self.notices)
        shared = ", ".join(name for name in new if any(name in case for case in cases))
        if shared:
            if any("case" in case for case in cases):
                notices.append(f"the sweep overrides {shared} in every case")
            else:
                notices.append(f"the sweep of {shared} drops {len(cases)} cases without a name")
                cases = [{}]
        given = [*self.given, *((name, value) for name in new for value in new[name])]
        return replace(self, cases=cases, sweep=self.sweep | new, given=given, notices=notices)


def names() -> list[str]:
    """Return the names of the built-in scenarios."""
    return sorted(path.stem for path in FOLDER.glob("*.toml"))


def load(name: str, *, small: bool = False) -> Scenario:
    """Load a built-in scenario or a TOML file. Raises ScenarioError if it is invalid."""
    path = Path(name) if name.endswith(".toml") else FOLDER / f"{name}.toml"
    try:
        scenario = _read(path, read_table(path), small=small)
    except FileNotFoundError:
        choices = ", or one of " + ", ".join(names()) if names() else ""
        raise ScenarioError(
            f"unknown scenario {name!r}{_suggestion(name, names())}; use a .toml file{choices}"
        ) from None
    except (OSError, UsageError) as error:
        raise ScenarioError(f"{path}: {error}") from None
    # With --set, parts of a built-in scenario may rest, and the user cannot remove them.
    return scenario if name.endswith(".toml") else replace(scenario, given=())


def from_mapping(document: Mapping[str, Any]) -> Scenario:
    """Return the scenario of a mapping with the keys of a file. Its values may be functions."""
    converter = Converter()
    scenario = _read(Path("study.toml"), converter.to_toml("", document), small=False)
    return replace(scenario, pickled=converter.pickled())


def import_world(name: str) -> Any:
    """Import a harness: a module that defines ``SETTINGS`` and ``run(settings, seed)``."""
    known = sorted({"simulated", *(path.stem for path in WORLDS.glob("[a-z]*.py"))})
    if name not in known:
        raise ScenarioError(f"unknown world {name!r}; use one of {', '.join(known)}")
    return import_module(module_of(name))


def why_unavailable(world: str) -> str | None:
    """Return why this machine cannot run a harness, if the harness can tell beforehand."""
    ask = getattr(import_world(world), "why_unavailable", None)
    return ask() if ask else None


def _read(path: Path, document: dict[str, Any], *, small: bool) -> Scenario:
    _check_shapes(document)
    smaller = document.pop("small", {})
    if small:
        document = _check_shapes(_merged(document, smaller))
    if panels := document.pop("panels", []):
        if keys := [key for panel in panels for key in panel if key in WHOLE_SCENARIO_KEYS]:
            raise ScenarioError(f"panels: {keys[0]} applies to all panels; set it above them")
        shared = _merged(document, {"show": {"title": ""}})  # that title is the whole figure's
        parts = [_read(path, _merged(shared, panel), small=small) for panel in panels]
        return _with_panels(_read(path, document, small=small), parts)
    group = document.pop("group", "")
    if group not in GROUPS:
        raise ScenarioError(f"group = {group!r}; use one of {', '.join(filter(None, GROUPS))}")
    parallel = document.pop("parallel", False)
    inputs = document.pop("inputs", [])
    about = document.pop("about", "")
    world = document.pop("world", "simulated")
    seeds = document.pop("seeds", 3)
    show = document.pop("show", {})
    cases = document.pop("cases", [{}])
    sweep = flat(document.pop("sweep", {}))
    own = path.parent / document.pop("python") if "python" in document else None
    if own is not None and not own.is_file():
        raise ScenarioError(f"python = {own.name!r}: no such file in the scenario's directory")
    for name, values in sweep.items():
        if not isinstance(values, list) or not values:
            raise ScenarioError(f"sweep: {name} = {values!r}; give a list of values")
    given = _checked_table(world, document)  # all other keys have been removed
    cases = [_checked_table(world, case) for case in cases]
    settings = defaults(world) | given
    scenario = Scenario(path.stem, about, world, settings, cases, show=show, own=own)
    scenario = replace(scenario, group=group, parallel=parallel, folder=path.parent, inputs=inputs)
    items = [item for table in (given, *cases) for item in table.items()]
    return replace(scenario, given=items).with_seeds(seeds).with_values(sweep.items())


def _with_panels(whole: Scenario, parts: list[Scenario]) -> Scenario:
    """Return a scenario whose cases are the runs of all its panels."""
    case_names = [part.settings.get("case", "") for part in parts]
    if not all(case_names) or len(set(case_names)) < len(parts):
        raise ScenarioError(f"panels with case = {case_names}; give each panel a distinct case")
    whole = replace(whole, settings=defaults(whole.world))  # a panel may have removed an event
    cases = [
        {name: value for name, value in settings.items() if value != whole.settings.get(name)}
        for part in parts
        for settings in part.combinations()
    ]
    panels = {name: part.show for name, part in zip(case_names, parts, strict=True)}
    given = [item for part in parts for item in part.given]
    notices = [notice for part in parts for notice in part.notices]
    return replace(whole, cases=cases, sweep={}, panels=panels, given=given, notices=notices)


def _check_shapes(document: dict[str, Any]) -> dict[str, Any]:
    """Check the types of a scenario file's reserved keys, such as ``sweep`` and ``cases``, and
    return the document. Raises ScenarioError if a type is wrong.
    """
    for name, value in document.items():
        if name in ("about", "world", "python", "group") and not isinstance(value, str):
            raise ScenarioError(f"{name} = {value!r}; give text in quotes")
        if name in ("small", "show", "sweep") and not isinstance(value, dict):
            raise ScenarioError(f"{name} = {value!r}; give a table")
        if name == "parallel" and not isinstance(value, bool):
            raise ScenarioError(f"{name} = {value!r}; give true or false")
        if name == "inputs" and not _is_list_of(str, value):
            raise ScenarioError(f'{name} = {value!r}; give a list such as ["data/*.csv"]')
        lacks_cases = name == "cases" and value == []
        if lacks_cases or (name in ("cases", "panels") and not _is_list_of(dict, value)):
            raise ScenarioError(f"{name} = {value!r}; give a list of tables")
    return document


def _is_list_of(kind: type, value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, kind) for item in value)


def flat(tables: Mapping[str, Any]) -> Settings:
    """Flatten nested tables into dotted names. Tables in a list are numbered: ``at.0.do``."""
    settings: Settings = {}
    for name, value in tables.items():
        if isinstance(value, list) and value and isinstance(value[0], dict):
            value = {str(index): table for index, table in enumerate(value)}
        if isinstance(value, dict):
            settings |= {f"{name}.{part}": item for part, item in flat(value).items()}
        else:
            settings[name] = value
    return settings


@cache
def known_settings(world: str) -> Settings:
    """Return each setting of a harness with its default, or with ``...`` if it has none."""
    settings: Settings = {}
    for name, value in import_world(world).SETTINGS.items():
        if is_dataclass(value):
            settings |= {f"{name}.{member.name}": ... for member in fields(value)}
        elif value == [{}]:  # a list of tables
            settings[name] = ...
        else:
            settings |= flat({name: value})
    return settings


def defaults(world: str) -> Settings:
    """Return the default settings of a harness."""
    return {name: value for name, value in known_settings(world).items() if value is not ...}


def is_setting(world: str, name: str) -> bool:
    """Return whether ``name`` is a setting of this harness, as opposed to a measure."""
    if name.startswith(PARAMS):
        return f"{PARAMS}NAME" in known_settings(world)
    without_table_key = re.sub(r"\.\d+\..+", "", name)  # "at.0.do" is declared as "at"
    return without_table_key in known_settings(world)


def may_be_measure(name: str) -> bool:
    """Return whether a measure may have this setting's name, in a run that lacks the setting.
    Stored rows may have such measures, since they can be older than these settings.
    """
    return name in ("dialable", "genesis", "load.programs", "repair") or name.startswith(PARAMS)


def canonical(value: Any) -> str:
    """Return the text by which a study compares a setting's values.

    0 and 0.0 are one value, whose runs a summary would otherwise take for further seeds. False is
    another, although Python finds it equal: TOML has no null, so it often stands for "no limit".
    """
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(canonical, value))}]"
    is_whole = isinstance(value, float) and value.is_integer()
    return repr(int(value) if is_whole else value)


def _checked_table(world: str, table: Mapping[str, Any]) -> Settings:
    return {name: _checked(world, name, value) for name, value in flat(table).items()}


def _checked(world: str, name: str, value: Any) -> Any:
    """Validate a setting and return its value. Raises ScenarioError if the setting is unknown or
    the value has the wrong type.
    """
    known = known_settings(world)
    if not is_setting(world, name):
        hint = _suggestion(name, known) or f"; use one of {', '.join(defaults(world))}"
        if name.isidentifier() and is_setting(world, PARAMS + name):
            hint += f"\n  if your own class or function takes {name}, write {PARAMS}{name}"
        raise ScenarioError(f"unknown setting {name!r}{hint}")
    if name.startswith(PARAMS) and not (
        name.removeprefix(PARAMS).isidentifier() and _is_plain(value)
    ):
        raise ScenarioError(
            f"{name} = {value!r}; name a parameter as in Python, and give a number, text or a list"
        )
    default = "MODULE:FUNCTION" if takes_function(name) else known.get(name, ...)
    if name in ("at", "between") and value != []:
        raise ScenarioError(f"{name} = {value!r}; give a list of tables, and vary it with `cases`")
    if type(default) is float and type(value) is int:
        return float(value)
    if is_range(name) and type(value) in (int, float) and type(default) not in (int, float):
        return [value, value]
    if name == "witnesses" and value == ALL_WITNESSES and "members" in known:
        return value
    if default is not ... and type(value) is not type(default):
        raise ScenarioError(f"{name} = {value!r}; give a value such as {default!r}")
    return value


def _is_plain(value: Any) -> bool:
    """Return whether a value can be a cell of a row, which a table or a date cannot."""
    if isinstance(value, list):
        return all(map(_is_plain, value))
    return isinstance(value, str | int | float)


def _merged(document: dict[str, Any], overrides: dict[str, Any]) -> dict[str, Any]:
    """Apply a scenario's overrides for ``--small`` or for a panel. Tables of settings are merged;
    ``sweep`` and ``cases`` are replaced.
    """
    merged = dict(document)
    for name, value in overrides.items():
        before = merged.get(name)
        if isinstance(value, dict) and isinstance(before, dict) and name != "sweep":
            value = before | value
        merged[name] = value
    return merged


def _suggestion(name: str, known: Iterable[str]) -> str:
    matches = get_close_matches(name, list(known), 1)
    return f" (did you mean {matches[0]}?)" if matches else ""
