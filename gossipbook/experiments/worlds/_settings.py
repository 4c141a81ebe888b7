"""The settings of one run, and the functions that they name. Both record whether they were used."""

from __future__ import annotations

import inspect
import pickle
import random
from collections.abc import Callable, Mapping
from functools import cached_property, wraps
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from gossipbook.errors import UsageError

Function = Callable[..., Any]

PYTHON_FILE = "scenario_python_file"
"""The module as which a run imports the scenario's Python file."""
DEFAULTS = "default", "overlay"
"""The values that select no function."""


class RunSettings(dict[str, Any]):
    """Flat settings. ``settings[name]`` counts as a use, so read a setting only where it acts."""

    def __init__(
        self, values: Mapping[str, Any], seed: int, pickles: Mapping[str, str] | None = None
    ) -> None:
        super().__init__(values)
        self.unused = set(values) - {"case"}
        self.unpickled: set[str] = set()
        self._seed, self._pickles = seed, pickles or {}
        self._is_seeded = False

    def __getitem__(self, name: str) -> Any:
        self.unused.discard(name)
        return super().__getitem__(name)

    def function(self, key: str, built_in: Mapping[str, Function] = {}) -> Function | None:
        """Return the function that a setting names, or None for the default.

        The setting counts as used once the function is called. If it is absent, the Python file's
        function of the same name applies: ``play``, ``measures`` or ``link``.
        """
        name = self.get(key, key.removesuffix(".function"))
        if name in DEFAULTS or (key not in self and not callable(self._python_file.get(name))):
            self.unused.discard(key)
            return None
        function = self._find(key, name, built_in)

        @wraps(function)
        def call(*arguments: Any, **options: Any) -> Any:
            self.unused.discard(key)
            result = function(*arguments, **options)
            is_consumed = key in ("topology", "push")
            if inspect.isawaitable(result) or (inspect.isgenerator(result) and not is_consumed):
                raise UsageError(
                    f"{key}: {name} returned a {type(result).__name__}, which would never run; "
                    "define it without async and yield"
                )
            return result

        return call

    def _find(self, key: str, name: str, built_in: Mapping[str, Function]) -> Function:
        if name in self._pickles:
            self._seed_global_randomness()
            self.unpickled.add(name)
            found = pickle.loads(bytes.fromhex(self._pickles[name]))
        elif ":" in name:
            self._seed_global_randomness()
            module, _, attribute = name.partition(":")
            found = import_module(module)
            for part in attribute.split("."):
                found = getattr(found, part, None)
        else:  # the file's definitions replace built-in functions, but its imports do not
            found = self._python_file.get(name)
            is_imported = inspect.isroutine(found) and found.__module__ != PYTHON_FILE
            if is_imported or not callable(found):
                found = built_in.get(name, found)
        if not callable(found) or inspect.isasyncgenfunction(found):
            choices = ", ".join([*built_in, '"MODULE:FUNCTION"'])
            raise UsageError(f"{key} = {name!r} is no ordinary function; use one of {choices}")
        function: Function = found
        return function

    @cached_property
    def _python_file(self) -> dict[str, Any]:
        if find_spec(PYTHON_FILE) is None:
            return {}
        self._seed_global_randomness()
        return vars(import_module(PYTHON_FILE))

    def _seed_global_randomness(self) -> None:
        """Seed the generators of `random` and NumPy before any code of the user runs."""
        if not self._is_seeded:
            self._is_seeded = True
            random.seed(self._seed)
            if find_spec("numpy"):
                import_module("numpy.random").seed(self._seed)
