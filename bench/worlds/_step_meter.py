"""Measures the longest step for which tasks block trio's event loop."""

from collections.abc import Callable
from math import inf
from time import thread_time

import trio


class StepMeter(trio.abc.Instrument):
    """Records the longest thread CPU time of a step, among the tasks that ``counts`` selects."""

    def __init__(self, counts: Callable[[trio.lowlevel.Task], bool] = lambda _: True) -> None:
        self.longest_s = 0.0
        self._counts = counts
        self._began_s = inf

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._began_s = thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if self._counts(task):
            self.longest_s = max(self.longest_s, thread_time() - self._began_s)
