"""Runs trio reproducibly: on a fresh virtual clock, with a seeded scheduler and a time limit."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import trio
from trio.testing import MockClock


class TimeLimitExceeded(Exception):
    """Virtual time has passed its limit. The tasks were abandoned, as some may be shielded."""


def run_deterministically(
    main: Callable[[], Awaitable[None]], *, seed: int, limit_s: float
) -> None:
    """Run ``main`` in virtual time. Raises what it raises, or TimeLimitExceeded."""

    async def run_with_deadline_ahead() -> None:
        # Without any deadline, the clock would not jump and a deadlock would take real time.
        trio.lowlevel.spawn_system_task(trio.sleep, 2 * limit_s)
        await main()

    try:
        with _seeded(seed):
            trio.run(run_with_deadline_ahead, clock=_limited_clock(limit_s))
    except trio.TrioInternalError as error:
        if isinstance(error.__cause__, TimeLimitExceeded):
            raise error.__cause__ from None
        raise


def _limited_clock(limit_s: float) -> MockClock:
    """Return an autojumping clock that aborts the run loop at the limit, which no cancellation
    could do for a shielded task."""
    clock = MockClock(autojump_threshold=0)
    jump = clock.jump

    def jump_within_limit(seconds: float) -> None:
        jump(seconds)
        if clock.current_time() > limit_s:
            raise TimeLimitExceeded

    clock.jump = jump_within_limit  # type: ignore[method-assign]
    return clock


@contextmanager
def _seeded(seed: int) -> Iterator[None]:
    """Seed trio's scheduler and the ``random`` module until the end of the block.

    trio has no public switch for this; pytest-trio sets the same two names. Without the flag, tasks
    with equal deadlines run in the order of their memory addresses.
    """
    scheduler: Any = trio._core._run
    was_deterministic = scheduler._ALLOW_DETERMINISTIC_SCHEDULING
    scheduler_state, module_state = scheduler._r.getstate(), random.getstate()
    scheduler._ALLOW_DETERMINISTIC_SCHEDULING = True
    scheduler._r.seed(seed)
    random.seed(seed)
    try:
        yield
    finally:
        scheduler._ALLOW_DETERMINISTIC_SCHEDULING = was_deterministic
        scheduler._r.setstate(scheduler_state)
        random.setstate(module_state)
