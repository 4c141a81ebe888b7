"""What a subscription yields in place of a market's updates: their final part, or the changes of
an aggregate.
"""

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from math import inf
from typing import Any

from gossipbook.book.events import Carried
from gossipbook.market_data.aggregate import Aggregate
from gossipbook.replica.market import Update


def final_part(update: Update) -> Update | None:
    """Return an update reduced to its finalized events, or None if nothing in it is final."""
    carried = tuple(event for event in update.undone if isinstance(event, Carried))
    if not (update.final or carried or update.forgotten):
        return None
    return replace(update, undone=carried, events=update.final, reasons={})


class AggregateFeeder:
    """An adapter that feeds updates and the current time to an aggregate."""

    def __init__(
        self, aggregate: Aggregate[Any], clock: Callable[[], datetime], *, final: bool
    ) -> None:
        self._aggregate = aggregate
        self._clock = clock
        self._final = final

    def feed(self, update: Update | None) -> Any:
        if self._final and update is not None:
            update = final_part(update)
        self._aggregate.set_time(self._clock())
        return self._aggregate.changes() if update is None else self._aggregate.feed(update)

    def wait_s(self) -> float:
        """Return the seconds until the aggregate would change even without a new update."""
        changes_at = self._aggregate.changes_at
        return inf if changes_at is None else (changes_at - self._clock()).total_seconds()
