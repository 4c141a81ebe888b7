"""Converts a caller's NumPy values and enum members to built-in types, at the public API.

The code behind that boundary relies on exact types: a NumPy integer overflows, and a member of a
``(str, Enum)`` class formats as its name. Nothing is validated here, and a bool stays a bool.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import wraps
from operator import index
from types import NoneType
from typing import Any, cast

_UNCHANGED = frozenset({int, str, bool, float, bytes, Decimal, NoneType})
_NUMPY_KINDS = tuple("biufU")  # bools, numbers and text; a time would become a bare integer
_INTEGER = re.compile("0|-?[1-9][0-9]{0,39}")  # longer than any cursor or client id


def plain(value: Any) -> Any:
    """Return an integer as ``int``, a string as ``str``, and NumPy's values as Python's, also
    inside a list, tuple or set. Any other value is returned unchanged.
    """
    if type(value) in _UNCHANGED:
        return value
    if isinstance(value, str):
        return str.__str__(value)  # str(value) would give an enum member's name
    if type(value) in (list, tuple, set, frozenset):
        return type(value)(map(plain, value))
    with suppress(AttributeError):  # recognizes NumPy's values without importing it
        if value.dtype.kind in _NUMPY_KINDS:
            return value.tolist()
    with suppress(TypeError):
        return index(value)  # any other integer, such as a member of an IntEnum
    return value


def plain_integer(value: Any) -> Any:
    """Like ``plain``, but also convert an integer's decimal text, as ``to_jsonable`` writes it."""
    value = plain(value)
    return int(value) if type(value) is str and _INTEGER.fullmatch(value) else value


def plain_arguments[Function: Callable[..., object]](function: Function) -> Function:
    """Decorate a function or a class, so that it gets its arguments through ``plain``.

    This takes microseconds, so frequent calls use ``plain`` itself.
    """
    if isinstance(function, type):
        function.__init__ = plain_arguments(function.__init__)  # type: ignore[misc]
        return function

    @wraps(function)
    def converting(*arguments: Any, **options: Any) -> object:
        plain_options = {name: plain(value) for name, value in options.items()}
        return function(*plain(arguments), **plain_options)

    return cast(Function, converting)
