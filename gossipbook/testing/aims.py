"""Tells ``schedules`` which peers run programs, so that it can aim faults at them.

Hypothesis draws a schedule before the test runs, but only the test's body names the programs::

    @given_schedules(schedules(genesis))
    def test_bot(schedule):
        run_programs(schedule, genesis, {2: bot})

Here the first example guesses peer 0. Its run shows a program at peer 2, and all later sweeps
strike that peer. A schedule is never redirected once it is drawn, since the test may have filtered
or read its faults.

So a draw depends on the earlier examples, whereas Hypothesis replays a stored failure before any
other. The peers that were known at a failure are therefore stored beside it in the database.

A test may also reject most sweeps, as by assuming that faults overlap. Hypothesis's health check
fails a test that rejects 50 examples before 10 have passed. So such a test gets no further sweeps
until that check is over. If it ends with hardly any, ``given_schedules`` warns.
"""

import json
from collections.abc import Collection

from hypothesis import settings

from gossipbook.randomness import SeededRandom
from gossipbook.sim.aim import Aim

_FIRST_GUESS = (0,)
_HEALTH_CHECKED_PASSES = 10
_REJECTIONS_PER_PASS = 3
"""Hypothesis's health check allows five."""
_CHANCE_LOSSES = 4
"""So many sweeps may well be rejected in a row by an assumption about other arguments."""
_SCARCE_PERCENT = 10


class Aims:
    """The aims of one search. A salt identifies an example, which always gets the same aim."""

    def __init__(self, test_name: str) -> None:
        self._key_prefix = f"gossipbook programs of {test_name} ".encode()
        self._known: set[int] | None = None
        self._by_salt: dict[bytes, Aim] = {}
        self._passed: list[Aim] = []

    def __contains__(self, salt: bytes) -> bool:
        return salt in self._by_salt

    @property
    def has_lost_sweeps(self) -> bool:
        """Whether the test has programs, and hardly any of the sweeps for them were played."""
        played_count = _count_sweeps(self._passed)
        lost_count = sum(aim.sweep_count for aim in self._by_salt.values()) - played_count
        are_scarce = 100 * played_count < _SCARCE_PERCENT * len(self._passed)
        return bool(self._known) and are_scarce and lost_count > _CHANCE_LOSSES

    def begin_example(self, salt: bytes) -> Aim:
        earlier = self._by_salt.get(salt)
        aim = Aim(earlier.programs if earlier else self._programs_for(salt), SeededRandom(salt))
        self._by_salt.setdefault(salt, aim)
        return aim

    def learn(self, salt: bytes | None, programs: Collection[int] | None) -> None:
        """Note a pass, and the peers at which it has run programs; None if it played nothing.
        Explicit examples and pasted schedules have no salt.
        """
        if salt is not None:
            self._passed.append(self._by_salt[salt])
        if programs is not None:
            self._known = {*(self._known or ()), *programs}

    def store_example(self, salt: bytes) -> None:
        """Store the aim of an example that has failed."""
        if (database := settings().database) is not None:
            programs = json.dumps(self._by_salt[salt].programs)
            database.save(self._key_prefix + salt, programs.encode())

    def _programs_for(self, salt: bytes) -> tuple[int, ...]:
        if (database := settings().database) is not None:
            for stored in database.fetch(self._key_prefix + salt):
                return tuple(json.loads(stored))
        if self._may_fail_health_check():
            return ()
        return _FIRST_GUESS if self._known is None else tuple(sorted(self._known))

    def _may_fail_health_check(self) -> bool:
        if len(self._passed) >= _HEALTH_CHECKED_PASSES:
            return False
        played_count = _count_sweeps(self._passed)
        rejected_count = _count_sweeps(self._by_salt.values()) - played_count
        return rejected_count > _REJECTIONS_PER_PASS * played_count + _CHANCE_LOSSES


def _count_sweeps(aims: Collection[Aim]) -> int:
    return len([aim for aim in aims if aim.is_sweep])
