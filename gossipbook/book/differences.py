"""Finds the events that a replay may have changed, without building the others.

A late order changes few of the commands after it, and flat records are much cheaper to compare than
events are to build. So the commands that both histories have, the *kept* ones, are paired in
sequence, and each equal pair is omitted::

    old       a   b   c   d   e   f
    new       a x b   C   e   d   f        x is late, c has another result, d and e have moved
    built       x    c C  d e, e d

Expiries are compared one by one, because a single command can remove a whole book. An expiry is
omitted if it follows the same kept commands in both histories, whichever command removes the order.

Whatever is omitted thus keeps its place among all kept commands, so `rollbacks.py` finds the same
reasons as in the whole histories. If no trade needs a reason, an expiry's place does not matter.

An event depends only on its command's row of the history, and on the expiries and labels of its
orders. An order whose expiry or label may differ counts as *redated*, and no row that mentions it
is omitted. A new field that depends on earlier commands needs such a rule too.
"""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from gossipbook.book.level import Key
from gossipbook.book.outcomes import ExpiryRecord, History, Row
from gossipbook.book.payload import Replacement

_NOWHERE = -1
"""The place of an expiry among commands that have moved."""


class Difference(NamedTuple):
    """The commands of two histories whose events may differ, and the orders whose expiries are
    equal all the same.
    """

    old_positions: list[int]
    new_positions: list[int]
    equal_expiries: set[Key]


class Branch(NamedTuple):
    """A history from `start` to `end`, and the expired orders that are still in its book."""

    history: History
    start: int
    expired: Collection[ExpiryRecord]
    end: int | None = None


def difference(old: Branch, new: Branch, redated: set[Key] | None = None) -> Difference:
    """Compare two branches that start from the same book, or that continue an earlier comparison.
    `redated` is passed from one to the next, and collects the redated orders.
    """
    kept = set(old.history.command_keys[old.start : old.end])
    kept.intersection_update(new.history.command_keys[new.start : new.end])
    displaced = set[Key]()  # kept commands that only one branch has had so far
    redated = set() if redated is None else redated
    in_old, in_new = _Changes(old, displaced, redated), _Changes(new, displaced, redated)
    for old_row, new_row in zip(in_old.walk(kept), in_new.walk(kept), strict=True):
        new_key, new_command, _, _, _, orders, _, _ = new_row
        if old_row == new_row and not displaced and redated.isdisjoint(orders):
            continue
        in_old.add_current()
        in_new.add_current()
        old_key, old_command, *_ = old_row
        if (old_key, old_command) != (new_key, new_command):  # a fork reuses keys
            redated |= {old_key, new_key}
            displaced ^= {old_key} ^ {new_key}
    equal_expiries = in_old.expiries_shared_with(in_new)
    equal_expiries -= redated
    return Difference(in_old.positions, in_new.positions, equal_expiries)


class _Changes:
    """Collects the changed commands of one branch, and their expiries."""

    def __init__(self, branch: Branch, displaced: set[Key], redated: set[Key]) -> None:
        self._history, self._position, self._expired, self._end = branch
        self._displaced = displaced
        self._redated = redated
        self._kept_count = 0
        self.positions: list[int] = []
        self._expiries: list[tuple[Key, int, int]] = []  # their records
        self._places: list[int] = []  # the number of kept commands before each

    def walk(self, kept: set[Key]) -> Iterator[Row]:
        """Yield the rows of the kept commands, and add all other commands."""
        for row in self._history.rows(self._position, self._end):
            if row[0] in kept:
                yield row
                self._kept_count += 1
            else:
                self.add_current()
            self._position += 1
        self._expiries += [(key, code, lots) for key, code, lots, _ in self._expired]
        self._places += [self._kept_count] * len(self._expired)

    def add_current(self) -> None:
        """Add the command that `walk` has reached."""
        history, position = self._history, self._position
        self.positions.append(position)
        if not history.is_timed:
            return
        command = history.instructions[position]
        if isinstance(command, Replacement) and command.expires_ms:
            self._redated.add(history.target(position, command))
        if records := history.expiry_records(position):
            span = slice(records.start, records.stop)
            columns = history.keys[span], history.codes[span], history.lots[span]
            self._expiries += zip(*columns, strict=True)
            self._places += [_NOWHERE if self._displaced else self._kept_count] * len(records)

    def expiries_shared_with(self, new: _Changes) -> set[Key]:
        """Return the orders whose expiry has the same record in the `new` branch. If a trade may be
        rolled back, it must also have the same place.
        """
        if self._expiries and self._has_trades():
            placed = set(zip(self._expiries, self._places, strict=True))
            placed.intersection_update(zip(new._expiries, new._places, strict=True))
            return {key for (key, _, _), place in placed if place != _NOWHERE}
        shared: Collection[tuple[Key, int, int]] = self._expiries
        if shared != new._expiries:  # much cheaper than hashing a whole book
            shared = set(shared).intersection(new._expiries)
        return {key for key, _, _ in shared}

    def _has_trades(self) -> bool:
        history = self._history
        codes = (history.codes[history.starts[at] : history.end(at)] for at in self.positions)
        return any(max(of_command, default=0) > 0 for of_command in codes)
