"""The option ``--set NAME=VALUE,VALUE``, whose words are read by the type of the setting.

No later check knows the type of a parameter or of an event's argument, and the text "off" is true.
So the scenario's own values decide how a word is read, and unexpected text gets a warning.

False may be written FALSE, no, off or 0, but a parameter's 0 beside false is the number. Quotes
always mean text.
"""

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from math import isnan
from typing import Any

from gossipbook.experiments.python_values import takes_function
from gossipbook.experiments.scenario import Scenario, ScenarioError
from gossipbook.experiments.worlds._settings import PARAMS

TRUTH_VALUES = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}


def with_set_options(scenario: Scenario, options: Iterable[str]) -> Scenario:
    """Return a copy that sweeps the values of each option. Raises ScenarioError."""
    changes, warnings = [], []
    for option in options:
        name, equals, text = option.partition("=")
        if not equals or not text:
            raise ScenarioError(f"--set {option}: write NAME=VALUE or NAME=VALUE,VALUE")
        usual = _values_in(scenario, name)
        try:
            values = json.loads(f"[{text}]")
        except json.JSONDecodeError:
            words = text.split(",")
            values = [_read(name, word, usual) for word in words]
            texts = [word for word, value in zip(words, values, strict=True) if value == word]
            warnings += [_warning(name, word, usual) for word in texts]
        if _types(usual) == {bool}:
            values = [_as_truth_value(name, value, text) for value in values]
        changes.append((name, values))
    changed = scenario.with_values(changes)
    return replace(changed, notices=[*changed.notices, *filter(None, warnings)])


def _values_in(scenario: Scenario, name: str) -> list[Any]:
    """Return the values that a scenario has for a setting."""
    tables = scenario.settings, *scenario.cases
    return [*(table[name] for table in tables if name in table), *scenario.sweep.get(name, ())]


def _read(name: str, word: str, usual: Sequence[Any]) -> Any:
    """Return the value of one word. ``usual`` has the scenario's values for the setting."""
    types = _types(usual)
    if word in usual or takes_function(name) or (types == {str} and not name.startswith(PARAMS)):
        return word
    with suppress(json.JSONDecodeError):
        return json.loads(word)
    if not _is_own(name):  # a wrong type is refused later
        types = types or {bool, int}
    spelling = word.strip().lower()
    if types & {int, float}:
        if (number := _number(word)) is not None:
            return number
        if spelling in ("true", "false"):
            return TRUTH_VALUES[spelling]
    if bool in types and spelling in TRUTH_VALUES:
        return TRUTH_VALUES[spelling]
    if word in ("True", "False"):
        raise ScenarioError(f"--set {name}={word}: write {word.lower()}")
    return word


def _as_truth_value(name: str, value: Any, text: str) -> Any:
    """Read 0 and 1 as truth values, unless the option's ``text`` has both, as in ``false,0,5``."""
    if value not in (0, 1):
        return value
    is_spelt_out = json.dumps(bool(value)) in map(str.strip, text.split(","))
    return value if is_spelt_out and _is_own(name) else bool(value)


def _warning(name: str, word: str, usual: Sequence[Any]) -> str | None:
    """Return a warning if a word that arrives as text may be meant as something else."""
    if word in usual or takes_function(name):
        return None
    start = f"warning: {name} gets the text {word!r}"
    if others := [value for value in usual if not isinstance(value, str)]:
        return f"{start}, but the scenario has {others[0]!r}; if you mean text, write '\"{word}\"'"
    if not usual and (_number(word) is not None or word.strip().lower() in TRUTH_VALUES):
        return f"{start}; for a number or a truth value, write one such as 0.5 or false"
    return None


def _number(word: str) -> float | None:
    for kind in (int, float):
        with suppress(ValueError):
            number = kind(word.replace("\N{MINUS SIGN}", "-"))
            return None if kind is float and isnan(number) else number
    return None


def _types(values: Iterable[Any]) -> set[type]:
    return set(map(type, values))


def _is_own(name: str) -> bool:
    """Return whether a setting may be an argument of the user's function, and so of any type."""
    return name.startswith((PARAMS, "at."))
