"""Progress of long offline work, for a front end that displays it.

The work is deep inside public calls, whose signatures have no callback. So the display belongs to
the context. Without one, as in every peer, nothing is reported.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import TypeAlias, TypeVar

Item = TypeVar("Item")

Report: TypeAlias = Callable[[int], None]
"""Takes the number of items that are done."""

Display: TypeAlias = Callable[[str, int | None], AbstractContextManager[Report]]
"""Shows a stage during a block, given its name and its number of items, if that is known."""

REPORTED_ITEMS = 1_024
"""The number of items between two reports, each of which costs more than an item."""

_display: ContextVar[Display | None] = ContextVar("gossipbook progress", default=None)


@contextmanager
def displayed_by(display: Display) -> Iterator[None]:
    """Show the stages of this block."""
    token = _display.set(display)
    try:
        yield
    finally:
        _display.reset(token)


def stage(name: str, total: int | None = None) -> AbstractContextManager[Report]:
    """Mark a block as a stage of the work."""
    display = _display.get()
    return nullcontext(lambda _: None) if display is None else display(name, total)


def tracked(items: Iterable[Item], name: str, total: int) -> Iterable[Item]:
    """Return the items. Iterating over them is a stage of the work."""
    return items if _display.get() is None else _tracked(items, name, total)


def _tracked(items: Iterable[Item], name: str, total: int) -> Iterator[Item]:
    with stage(name, total) as report:
        for count, item in enumerate(items):
            if count % REPORTED_ITEMS == 0:
                report(count)
            yield item
