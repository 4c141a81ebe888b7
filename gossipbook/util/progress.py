"""Progress of long offline work, which takes a callback from a front end that displays it."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import TypeAlias

Report: TypeAlias = Callable[[int], None]
"""Takes the number of items that are done."""

Progress: TypeAlias = Callable[[str, int | None], AbstractContextManager[Report]]
"""Shows a stage during a block, given its name and its number of items, if that is known."""

REPORTED_ITEMS = 1_024
"""The number of items between two reports, each of which costs more than an item."""


def stage(
    progress: Progress | None, name: str, total: int | None = None
) -> AbstractContextManager[Report]:
    """Mark a block as a stage of the work."""
    return nullcontext(lambda _: None) if progress is None else progress(name, total)


def tracked[Item](
    progress: Progress | None, items: Iterable[Item], name: str, total: int
) -> Iterable[Item]:
    """Return the items. Iterating over them is a stage of the work."""
    return items if progress is None else _tracked(progress, items, name, total)


def _tracked[Item](
    progress: Progress, items: Iterable[Item], name: str, total: int
) -> Iterator[Item]:
    with progress(name, total) as report:
        for count, item in enumerate(items):
            if count % REPORTED_ITEMS == 0:
                report(count)
            yield item
