"""Refuses a gossiper with a method that looks like a callback, but that nothing would call."""

import inspect
import re
from collections.abc import Iterator
from difflib import get_close_matches
from types import CodeType

from gossipbook.errors import UsageError
from gossipbook.sim.gossiper import Gossiper

CALLBACKS = [name for name in vars(Gossiper) if name.startswith("on_")]
MISSPELLING = 0.85
"""A method whose name is this similar to that of a missing callback is taken for a typing error."""
RESEMBLANCE = 0.65
"""An unused method whose name is this similar to that of a missing callback gets a suggestion."""


def check_callbacks(gossiper: Gossiper) -> None:
    """Raise UsageError if a subclass has no callback, a misspelt one, or an invented one."""
    kind = type(gossiper)
    missing = [name for name in CALLBACKS if not _overrides(gossiper, name)]
    for name in dir(kind):
        if name not in CALLBACKS and inspect.isroutine(getattr(kind, name, None)):
            _check_method(kind, name, missing)
    if missing == CALLBACKS and kind is not Gossiper:
        raise UsageError(
            f"{kind.__name__} has no callback, so it would never act; define one or more of "
            f"{', '.join(CALLBACKS)}"
        )


def _overrides(gossiper: Gossiper, name: str) -> bool:
    return name in vars(gossiper) or getattr(type(gossiper), name) is not getattr(Gossiper, name)


def _check_method(kind: type, name: str, missing: list[str]) -> None:
    is_misspelt = name.startswith("on") and get_close_matches(name, missing, 1, MISSPELLING)
    looks_like_callback = re.match("on[_A-Z]", name) or f"on_{name}" in missing
    if not (is_misspelt or (looks_like_callback and not _is_used(kind, name))):
        return
    if meant := get_close_matches(name, missing, 1, RESEMBLANCE):
        remedy = f"did you mean {meant[0]}?"
    else:
        remedy = (
            f"use one of {', '.join(CALLBACKS)}, or start a timer with "
            f"self.after(seconds, self.{name})."
        )
    raise UsageError(
        f"{kind.__name__}.{name} is no callback; {remedy} If it is a helper, rename it"
    )


def _is_used(kind: type, name: str) -> bool:
    """Return whether another method names this one, or may compute its name from ``"on_"``."""
    for owner in kind.__mro__:
        for other, member in vars(owner).items():
            function = member.fget if isinstance(member, property) else member
            if other == name or not inspect.isroutine(function):
                continue
            code = getattr(inspect.unwrap(function), "__code__", None)
            if code and {name, "on_", "on_{}", "on_%s"}.intersection(_words(code)):
                return True
    return False


def _words(code: CodeType) -> Iterator[str]:
    """Yield the names and texts in a function, and in its lambdas and comprehensions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _words(constant)
        elif isinstance(constant, str):
            yield constant
