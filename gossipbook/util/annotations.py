"""Inspects a user's function even if its annotations cannot be evaluated.

An annotation is evaluated when it is first read. It may name what exists only for a type checker,
so a function that Python calls happily can make ``inspect.signature`` raise.
"""

import inspect
from collections.abc import Callable
from functools import WRAPPER_ASSIGNMENTS, partial
from types import FunctionType, MethodType
from typing import Any, TypeVar


def signature_of(
    function: Callable[..., object], *, follow_wrapped: bool = True
) -> inspect.Signature:
    """Return the signature of a callable, without annotations if they cannot be evaluated."""
    try:
        return inspect.signature(function, follow_wrapped=follow_wrapped)
    except Exception:  # asking for them as text would still raise for "Name" | None
        return inspect.signature(_stand_in(function, follow_wrapped), follow_wrapped=False)


def without_annotations(function: FunctionType) -> FunctionType:
    """Return a copy that shares the function's variables, for code that would read annotations."""
    copy = FunctionType(
        function.__code__, function.__globals__, None, function.__defaults__, function.__closure__
    )
    for name in ("__kwdefaults__", "__dict__", *WRAPPER_ASSIGNMENTS):
        if not name.startswith("__annotat"):
            setattr(copy, name, getattr(function, name))
    return copy


def has_unknown_bound(parameter: TypeVar) -> bool:
    """Return whether a type parameter's bound or constraints, which are lazy too, raise."""
    try:
        _ = parameter.__bound__, parameter.__constraints__
    except Exception:
        return True
    return False


def _stand_in(function: Any, follow_wrapped: bool) -> Any:
    """Return a callable that has the same parameters, and no annotations."""
    if isinstance(function, MethodType):
        return MethodType(_stand_in(function.__func__, follow_wrapped), function.__self__)
    if follow_wrapped and hasattr(function, "__wrapped__"):
        return _stand_in(function.__wrapped__, follow_wrapped)
    if isinstance(function, FunctionType):
        return without_annotations(function)
    if isinstance(function, partial):
        inner = _stand_in(function.func, follow_wrapped)
        return partial(inner, *function.args, **function.keywords)
    names = ("__init__", "__new__") if isinstance(function, type) else ("__call__",)
    owner = function if isinstance(function, type) else type(function)
    for method in (getattr(owner, name, None) for name in names):
        if isinstance(method, FunctionType):
            return MethodType(_stand_in(method, follow_wrapped), function)
    return function
