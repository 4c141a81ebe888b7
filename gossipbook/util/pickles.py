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


def with_added_fields(**defaults: object) -> Callable[[T], T]:
    """Return a decorator like ``with_defaults_for_old_pickles``, for subclasses too.

    Give the trailing fields in their order. A subclass's own values follow ours, so the defaults
    are inserted before them. A state is also short if the subclass has gained a field, so it ends
    with a mark that names our last field. Subclasses that define their own state are left alone.
    """
    marks = [f"gossipbook: state with {name}" for name in defaults]
    values = list(defaults.values())

    def decorate(cls: Any) -> Any:
        with_defaults_for_old_pickles(**defaults)(cls)
        index = [field.name for field in fields(cls)].index(next(iter(defaults)))

        def save(self: Any) -> list[object]:
            return [*cls.__getstate__(self), marks[-1]]

        def restore(self: Any, state: Sequence[object]) -> None:
            if isinstance(state[-1], str) and state[-1] in marks:
                saved_count = marks.index(state[-1]) + 1
                end = index + saved_count
                state = [*state[:end], *values[saved_count:], *state[end:-1]]
            elif index <= len(state) < len(fields(self)):
                state = [*state[:index], *values, *state[index:]]
            cls.__setstate__(self, state)

        def prepare(subclass: Any, /, **options: object) -> None:
            super(cls, subclass).__init_subclass__(**options)
            inherited = [(cls.__getstate__, cls.__setstate__), (save, restore)]
            if (subclass.__getstate__, subclass.__setstate__) in inherited:
                subclass.__getstate__, subclass.__setstate__ = save, restore

        cls.__init_subclass__ = classmethod(prepare)
        return cls

    return decorate
