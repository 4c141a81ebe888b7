"""Tells ``schedules`` which peers run programs, so that it can aim faults at them.

A test names its programs only when it runs. So ``given_schedules`` learns their peers from the
earlier examples, and guesses peer 0 until then. A drawn schedule is never redirected, since the
test may have filtered or read its faults.

A test may also reject most sweeps, as by assuming that faults overlap. It then gets no more of
them, since Hypothesis fails a test that rejects too many examples.

A stored failure is replayed before any other example. To be drawn as before, it needs the peers
that were known then, so those are stored beside it in Hypothesis's database.
"""

import json
from collections.abc import Collection
from contextvars import ContextVar
from typing import NamedTuple

from hypothesis import settings

from gossipbook.randomness import SeededRandom

_FIRST_GUESS = (0,)
_FREE_REJECTIONS = 2


class Aim(NamedTuple):
    programs: tuple[int, ...]
    """The indices of the peers that run programs."""
    random: SeededRandom
    """For choices that Hypothesis would make alike in its first, simplest examples."""


current_aim: ContextVar[Aim | None] = ContextVar("gossipbook.testing aim", default=None)
"""Set while ``given_schedules`` draws."""


class Aims:
    """The aims of one search. A salt identifies an example, which always gets the same aim."""

    def __init__(self, test_name: str) -> None:
        self._key_prefix = f"gossipbook programs of {test_name} ".encode()
        self._known: set[int] | None = None
        self._by_salt: dict[bytes, tuple[int, ...]] = {}
        self._salt = b""
        self._passed_count = 0

    def begin_example(self, salt: bytes) -> Aim:
        if salt not in self._by_salt:
            self._by_salt[salt] = self._programs_for(salt)
        self._salt = salt
        return Aim(self._by_salt[salt], SeededRandom(salt))

    def learn(self, programs: Collection[int] | None) -> None:
        """Note a pass, and the peers at which it has run programs; None if it played nothing."""
        if self._by_salt:  # explicit examples come first, and make up for no rejection
            self._passed_count += 1
        if programs is not None:
            self._known = {*(self._known or ()), *programs}

    def store_example(self) -> None:
        """Store the aim of the present example, which has failed."""
        if (database := settings().database) is not None:
            programs = json.dumps(self._by_salt[self._salt])
            database.save(self._key_prefix + self._salt, programs.encode())

    def _programs_for(self, salt: bytes) -> tuple[int, ...]:
        if (database := settings().database) is not None:
            for stored in database.fetch(self._key_prefix + salt):
                return tuple(json.loads(stored))
        rejected_count = len(self._by_salt) - self._passed_count
        if rejected_count > self._passed_count + _FREE_REJECTIONS:
            return ()
        return _FIRST_GUESS if self._known is None else tuple(sorted(self._known))
