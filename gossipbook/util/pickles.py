"""Lets a frozen dataclass with slots gain fields, and still load the pickles of older releases."""

from collections.abc import Callable, Sequence
from dataclasses import fields
from typing import Any, TypeVar

T = TypeVar("T", bound=type)


def with_defaults_for_old_pickles(**defaults: object) -> Callable[[T], T]:
    """Return a class decorator that fills in trailing fields which an old pickle lacks.

    Apply it after the dataclass decorator, which pickles the values by position.
    """

    def decorate(cls: T) -> T:
        def restore(self: Any, state: Sequence[object]) -> None:
            names = [field.name for field in fields(self)]
            own_count, lacking_count = len(fields(cls)), max(len(names) - len(state), 0)
            del names[own_count - lacking_count : own_count]  # a subclass's fields follow those
            for name, value in (defaults | dict(zip(names, state, strict=False))).items():
                object.__setattr__(self, name, value)

        def pass_on(subclass: Any, /, **options: object) -> None:
            """A dataclass with slots would replace a ``__setstate__`` that it only inherits."""
            super(cls, subclass).__init_subclass__(**options)  # type: ignore[arg-type]
            if subclass.__setstate__ is restore:
                subclass.__setstate__ = restore

        cls.__setstate__ = restore  # type: ignore[attr-defined]
        cls.__init_subclass__ = classmethod(pass_on)  # type: ignore[assignment, method-assign]
        return cls

    return decorate
