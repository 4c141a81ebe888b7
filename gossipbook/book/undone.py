"""A copy of the commands that a rollback removes, whose events can be built after the replay."""

from collections.abc import Mapping
from datetime import datetime
from typing import final

from gossipbook.book.carry_over import NO_ORDERS
from gossipbook.book.differences import Branch, difference
from gossipbook.book.events import Cancelled, Event
from gossipbook.book.level import Key
from gossipbook.book.outcomes import ExpiryRecord
from gossipbook.book.reports import BuiltEvents, Reports


@final
class UndoneCommands(Reports):
    """An engine's commands from `start` on, copied before a rollback to that position. The copy is
    valid for as long as the engine keeps its earlier commands.
    """

    def __init__(self, engine: Reports, start: int) -> None:
        super().__init__(engine.market, engine._history.copy_from(start), NO_ORDERS)
        self.is_timed = engine.is_timed
        self._engine = engine
        self._start = start

    def changed_events(
        self,
        old_expired: Mapping[ExpiryRecord, Cancelled],
        new_expired: Mapping[ExpiryRecord, Cancelled],
        built: BuiltEvents | None,
    ) -> tuple[list[Event], list[Event]]:
        """Return the events before and after the replay, without most of those that are equal.

        Each list ends with the expired orders that are still in that book. `built` is passed to the
        engine's `emitted_events`.
        """
        engine = self._engine
        old_positions, new_positions, equal = difference(
            Branch(self._history, 0, old_expired), Branch(engine._history, self._start, new_expired)
        )
        old = self.emitted_events(old_positions, equal)
        new = engine.emitted_events(new_positions, equal, built)
        old += [event for (key, _, _, _), event in old_expired.items() if key not in equal]
        new += [event for (key, _, _, _), event in new_expired.items() if key not in equal]
        return old, new

    def is_repeated_in(self, engine: Reports) -> bool:
        """Return whether an engine that has applied just these commands has the same results."""
        ours, theirs = self._history, engine._history
        records = ours.keys, ours.codes, ours.lots
        is_same = ours.outcomes == theirs.outcomes[theirs.initial_count :]
        return is_same and records == (theirs.keys, theirs.codes, theirs.lots)

    def put_back(self) -> None:
        """Append these commands to the engine's history again, which then may only be read."""
        self._engine._history.extend(self._history)

    def all_events(self) -> list[Event]:
        return self.emitted_events(range(len(self._history)))

    def _expiry_at(self, key: Key, position: int) -> datetime | None:
        if not self._history.is_timed:
            return None
        return super()._expiry_at(key, position) or self._engine._expiry_at(key, self._start - 1)


def changed_between(
    old: Reports, old_indices: range, new: Reports, new_indices: range, redated: set[Key]
) -> tuple[list[Event], list[Event]]:
    """Return the events of some commands of one history, and of those that replace them in another,
    without most of those that are equal. Indices count from the market's first command. `redated`
    is as for `difference`.
    """
    old_positions, new_positions, equal = difference(
        _branch(old, old_indices), _branch(new, new_indices), redated
    )
    return old.emitted_events(old_positions, equal), new.emitted_events(new_positions, equal)


def _branch(part: Reports, indices: range) -> Branch:
    return Branch(part._history, indices.start - part.offset, (), indices.stop - part.offset)
