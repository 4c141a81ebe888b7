"""The sleep of a test machine: it stops its tasks, and perhaps its peer's monotonic clock.

trio cannot suspend a task from outside, but it runs each step through the task's ``context``. A
stand-in for that context parks the task instead, and runs the step after waking. trio's own clock
is shared by all machines, so a task's timeouts that fall due during a sleep end when it wakes.
"""

from collections.abc import Callable, Iterable
from math import inf
from typing import Any

import trio
from trio.lowlevel import Abort, Task, reschedule, wait_task_rescheduled

from gossipbook.peer.driver import Driver


class Suspension:
    """One sleep, which begins at once and lasts until ``end``."""

    def __init__(self, driver: Driver, tasks: Iterable[Task], *, stops_clock: bool) -> None:
        self._driver = driver
        self._stops_clock = stops_clock
        self._since_us = round(trio.current_time() * 1e6)
        self._timer_s = driver._timer.at_s
        self._gates = [_Gate(task) for task in tasks]
        driver._timer.set(inf)
        now = driver.now()
        driver.now = lambda: now  # type: ignore[method-assign]  # a test may read the peer

    def end(self) -> None:
        driver = self._driver
        slept_us = round(trio.current_time() * 1e6) - self._since_us
        del driver.now
        lag_us = slept_us if self._stops_clock else 0
        driver.slept_us += lag_us
        driver._timer.set(min(self._timer_s, driver._timer.at_s) + lag_us / 1e6)
        if not self._stops_clock:
            driver.protocol.expect_pauses(True)
        for gate in self._gates:
            gate.open()


class _Gate:
    """Stands in for a task's context, and holds the task's next step back until ``open``."""

    def __init__(self, task: Task) -> None:
        self._task = task
        self._context: Any = task.context
        self._held: tuple[Callable[[Any], object], object] | None = None
        self._is_open = False
        task.context = self  # type: ignore[assignment]

    def run(self, step: Callable[[Any], object], argument: object) -> object:
        if self._is_open:
            assert self._held is not None
            self._task.context = self._context
            return self._context.run(*self._held)
        self._held = step, argument
        parking: Any = wait_task_rescheduled(lambda _: Abort.FAILED)
        return parking.send(None)  # the message with which a task asks trio to park it

    def open(self) -> None:
        self._is_open = True
        if self._held is None:
            self._task.context = self._context
        else:
            reschedule(self._task)
