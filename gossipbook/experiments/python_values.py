"""Conversion of a scenario that is written in Python to the values that a TOML file has."""

import os
import sys
from collections.abc import Mapping
from typing import Any

from gossipbook.errors import UsageError
from gossipbook.experiments.worlds._settings import ARGUMENTS, is_event
from gossipbook.util.plain import plain

FANOUT = "gossip.fanout"
"""The one setting whose default is None. A run with that value simply lacks the setting."""

MOST_RUNS = 1_000_000
"""The limit of a study."""

SCRIPT_MODULES = ("__main__", "__mp_main__")
"""The names of the running script, which no other process can import. It has the second in a worker
that ``multiprocessing`` has not forked from it, as on macOS and Windows.
"""


def takes_function(setting: str) -> bool:
    """Return whether the value of a flat setting names a function."""
    return setting in ARGUMENTS or is_event(setting)


class Converter:
    """Names a function or class "module:name", or "<name>" if a run cannot import it."""

    def __init__(self) -> None:
        self._unimportable: dict[str, Any] = {}
        self._keys: dict[str, str] = {}  # the first setting with each of those names
        self._names: dict[int, str] = {}  # by the function's identity

    def to_toml(self, key: str, value: Any) -> Any:
        """Return a copy of the setting ``key`` that has only tables, lists, numbers and text."""
        value = plain(value)
        if isinstance(value, str | int | float) or (value is None and key == FANOUT):
            return value
        if isinstance(value, Mapping):
            prefix = "" if key in ("", "sweep", "cases", "panels", "small") else f"{key}."
            items = plain(list(value.items()))
            return {str(name): self.to_toml(f"{prefix}{name}", item) for name, item in items}
        if isinstance(value, range) and value[MOST_RUNS:]:  # len() overflows for a huge range
            raise UsageError(f"{key} = {value!r}; give at most {MOST_RUNS:,} values")
        if isinstance(value, list | tuple | range):
            return [self.to_toml(key, item) for item in value]
        if isinstance(value, os.PathLike):
            return os.fspath(value)
        if callable(value) and takes_function(key):
            return self._names.get(id(value)) or self._name(key, value)
        if takes_function(key):
            raise UsageError(f"{key} = {value!r}; give a function or a class, and not an object")
        raise UsageError(f"{key} = {value!r}; give a number, text, a list or a dict")

    def _name(self, key: str, function: Any) -> str:
        name = getattr(function, "__name__", type(function).__name__)
        module = getattr(function, "__module__", "__main__")
        if (
            module not in SCRIPT_MODULES
            and getattr(sys.modules.get(module), name, None) is function
        ):
            return f"{module}:{name}"
        name = f"<{name.strip('<>')}>"  # distinct from any built-in name
        if name in self._unimportable:
            name = f"{name} {len(self._unimportable) + 1}"
        self._unimportable[name] = function
        self._keys[name] = key
        self._names[id(function)] = name
        return name

    def pickled(self) -> str:
        """Return one pickle, in hex, of all that a run cannot import; empty if there is nothing."""
        if not self._unimportable:
            return ""
        try:
            return self._pickle(list(self._unimportable))
        except UsageError:
            for name in self._unimportable:  # name the one that fails
                self._pickle([name])
            raise

    def _pickle(self, names: list[str]) -> str:
        try:
            from gossipbook.experiments.pickling import pickle_functions  # needs the extra

            return pickle_functions({name: self._unimportable[name] for name in names}).hex()
        except Exception as error:
            raise UsageError(
                f"{self._keys[names[0]]}: cannot send {', '.join(names)} to another process "
                f"({error}); define it at the top of a module and import it from there, or install "
                "the extra `experiments`"
            ) from error
