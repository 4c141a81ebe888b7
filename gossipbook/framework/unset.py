"""Lets a dataclass know whether its caller has set an integer field, even to the default value.

The field's default is an ``Unset``, a subclass of ``int``. Programs must read a plain number, since
serializers such as YAML's refuse subclasses. But ``dataclasses`` reads the same attribute to copy,
replace and pickle, and has no hook for ``replace``. So only that module is given the marker.
"""

import sys
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T", bound=type)


class Unset(int):
    """A default value that no caller has chosen. ``unset`` creates one."""

    __slots__ = ()

    def __new__(cls, *arguments: Any) -> Any:
        """Return a plain number, for a program that converts a setting to its default's type."""
        return int(*arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return unset, (int(self),)

    def __deepcopy__(self, memo: object) -> int:
        """Return a plain number, for a dataclass that is converted to a dict."""
        return int(self)


def unset(value: int) -> int:
    return int.__new__(Unset, value)


def is_unset(instance: object, name: str) -> bool:
    """Return whether a field still holds its ``Unset`` default."""
    field = getattr(type(instance), name, None)
    return isinstance(field, _PlainField) and isinstance(field.slot.__get__(instance), Unset)


def with_plain_reads(name: str) -> Callable[[T], T]:
    """Return a decorator that hides a field's marker. Apply it to a dataclass with slots."""

    def decorate(cls: T) -> T:
        setattr(cls, name, _PlainField(getattr(cls, name)))
        field = vars(cls)["__dataclass_fields__"][name]
        field.default = int(field.default)  # for schemas; the constructor keeps its marker
        return cls

    return decorate


class _PlainField:
    """A descriptor around the slot that holds the marker."""

    def __init__(self, slot: Any) -> None:
        self.slot = slot

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            return self
        value = self.slot.__get__(instance)
        is_copied = sys._getframe(1).f_globals.get("__name__") == "dataclasses"
        return int(value) if isinstance(value, Unset) and not is_copied else value

    def __set__(self, instance: object, value: object) -> None:
        self.slot.__set__(instance, value)
