"""Lets a frozen dataclass with slots gain fields, and still load the pickles of older releases."""

from collections.abc import Callable, Sequence
from dataclasses import fields
from typing import Any, TypeVar

T = TypeVar("T", bound=type)


def with_defaults_for_old_pickles(**defaults: object) -> Callable[[T], T]:
    """Return a class decorator that fills in trailing fields which an old pickle lacks.

    Apply it after the dataclass decorator, which pickles the values by position.
    """

    def restore(self: Any, state: Sequence[object]) -> None:
        names = [field.name for field in fields(self)]
        for name, value in (defaults | dict(zip(names, state, strict=False))).items():
            object.__setattr__(self, name, value)

    def decorate(cls: T) -> T:
        cls.__setstate__ = restore  # type: ignore[attr-defined]
        return cls

    return decorate
