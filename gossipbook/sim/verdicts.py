"""Interprets the result of a user's check or hook, so that no failure passes unnoticed."""

import inspect
from collections.abc import Collection, Coroutine, Mapping
from contextlib import suppress

from gossipbook.errors import UsageError
from gossipbook.util.plain import plain

_REMEDY = "define it without async and yield"


def require_pass(result: object, name: str) -> None:
    """Accept None and a true verdict from the check called ``name``. Raises AssertionError for a
    false verdict, and UsageError for any other result.
    """
    if result is None:
        return
    with suppress(TypeError, ValueError):  # arrays and data frames have no truth value
        if not result:
            raise AssertionError(f"{name} returned {result!r}")
        if not _hides_failure(result):
            return
    if isinstance(result, Coroutine):
        result.close()
    raise UsageError(
        f"{name} returned a {type(result).__name__}, which is not a verdict; use assert, or "
        "return one bool, such as all(...)"
    )


def require_plain(function: object, name: str) -> None:
    """Raise UsageError unless calling the hook that was given to ``name`` runs its body."""
    if not callable(function):
        raise UsageError(f"{name}({function!r}): give a function, without calling it")
    if (
        inspect.iscoroutinefunction(function)
        or inspect.isgeneratorfunction(function)
        or inspect.isasyncgenfunction(function)
    ):
        raise UsageError(f"{name}({function!r}) would never run it; {_REMEDY}")


def require_run(result: object, name: str, remedy: str = "") -> None:
    """Raise UsageError if the hook called ``name`` has returned its work instead of doing it."""
    if inspect.iscoroutine(result) or inspect.isgenerator(result):
        result.close()
    elif not inspect.isasyncgen(result):
        return
    raise UsageError(f"{name} would never run; {_REMEDY}{remedy}")


def _hides_failure(result: object) -> bool:
    """Return whether a result is true even for a failure, like a message or ``[False]``."""
    if isinstance(result, Collection) and getattr(result, "ndim", None) != 0:
        items = result.values() if isinstance(result, Mapping) else result
        return isinstance(result, str) or any(isinstance(plain(item), bool) for item in items)
    return not hasattr(result, "__bool__")
