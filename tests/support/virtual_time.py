"""Runs trio tests in virtual time, in which sleeping takes no real time.

``virtual_time`` and ``real_time`` mark async tests, modules or classes. Under ``virtual_time``, the
clock jumps to the next deadline whenever all tasks are blocked. To catch tests that hang, a test is
cancelled after one simulated hour, and a task shielded from that cancellation aborts the run with
an error. Mark tests that need more time with ``virtual_hours``.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
import trio
from trio.testing import MockClock

LONGEST_S = 3_600


def run_in_virtual_time(
    main: Callable[..., Awaitable[Any]],
    *arguments: object,
    longest_s: float = LONGEST_S,
    **options: Any,
) -> Any:
    """Call ``trio.run`` with an autojumping clock and a limit on virtual time."""

    async def bounded() -> Any:
        trio.lowlevel.spawn_system_task(_let_time_pass)
        with trio.fail_after(longest_s):
            return await main(*arguments)

    return trio.run(bounded, **(options | {"clock": _jumping_clock(longest_s)}))


def _jumping_clock(longest_s: float) -> MockClock:
    clock = MockClock(autojump_threshold=0)
    jump = clock.jump

    def jump_within_bounds(seconds: float) -> None:
        jump(seconds)
        if clock.current_time() > longest_s + 60:
            raise RuntimeError(f"a shielded task is still waiting after {longest_s} s")

    clock.jump = jump_within_bounds  # type: ignore[method-assign]
    return clock


async def _let_time_pass() -> None:
    """Sleep forever in steps, so that the clock always has a deadline to jump to."""
    while True:
        await trio.sleep(LONGEST_S)


virtual_time = pytest.mark.trio(run=run_in_virtual_time)
virtual_hours = pytest.mark.trio(run=partial(run_in_virtual_time, longest_s=10 * LONGEST_S))
real_time = pytest.mark.trio(run=trio.run)
