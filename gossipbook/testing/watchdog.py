"""Warns of a program that keeps virtual time from passing, and interrupts it in the end.

A loop without an ``await`` never returns to trio, so a thread looks at the clock, and a signal
handler finds the program. The thread's own signal finds a blocked program. It rarely finds one that
yields to trio, where threads switch, so a CPU timer samples the main thread too.

Each look at a stalled clock is charged to the program that is found running. So time in a debugger,
in another program or in a suspended process does not count.
"""

import signal
import sys
import threading
import warnings
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from traceback import walk_stack
from types import FrameType
from typing import Any

from trio.lowlevel import current_clock, currently_ki_protected

from gossipbook.sim.activity import package_of
from gossipbook.testing.activity import current_program, program_line
from gossipbook.util.printing import print_to_stderr

STALL_S = 5.0
"""The real time between two looks at the virtual clock. A whole run usually takes under 1 s."""

LIMIT_S = 120.0
"""The real time for which a program may stall the clock, for example to load a model."""

SAMPLE_S = 0.001
DEBUGGERS = frozenset({"bdb", "pydevd"})
"""Public modules of debuggers, which also wait outside a trace function, as in a post-mortem."""


class ProgramSpins(BaseException):
    """Not an ``Exception``, which a retry loop would catch, and Hypothesis shrink for hours."""


@contextmanager
def interrupting_spins() -> Iterator[None]:
    """Warn of a program that stalls virtual time, and raise ProgramSpins in it after LIMIT_S."""
    if sys.platform == "win32" or threading.current_thread() is not threading.main_thread():
        yield
        return
    watchdog = _Watchdog()
    ended = threading.Event()
    previous = signal.signal(signal.SIGVTALRM, watchdog.on_sample)
    watcher = threading.Thread(target=watchdog.watch, args=[ended], daemon=True)
    watcher.start()
    try:
        yield
    finally:
        ended.set()
        watcher.join()
        _sample_every(0)
        signal.signal(signal.SIGVTALRM, previous)


class _Watchdog:
    def __init__(self) -> None:
        self._clock = current_clock()
        self._main_thread = threading.get_ident()
        self._seen_s: float | None = None  # the virtual time at the latest look
        self._is_sampling = False
        self._looks = Counter[int]()  # by program, during this stall

    def watch(self, ended: threading.Event) -> None:
        """Look at the clock, and sample the main thread if it has stalled. Runs in a thread."""
        while not ended.wait(STALL_S):
            now_s = self._clock.current_time()
            self._is_sampling = now_s == self._seen_s
            if self._is_sampling:
                _sample_every(SAMPLE_S)
                signal.pthread_kill(self._main_thread, signal.SIGVTALRM)
            else:
                _sample_every(0)
                self._seen_s = now_s
                self._looks = Counter()

    def on_sample(self, _: int, innermost: FrameType | None) -> None:
        """Charge the latest look to the running program, if there is one."""
        if not self._is_sampling or self._seen_s != self._clock.current_time():
            return
        index = current_program.get()
        frames = [frame for frame, _ in walk_stack(innermost)]
        if not DEBUGGERS.isdisjoint(map(package_of, frames)) or _is_in_trace_function():
            self._stop_sampling()
            self._seen_s = None  # the stall begins anew
        elif index is not None and not currently_ki_protected():
            self._stop_sampling()
            self._charge(index, frames)

    def _stop_sampling(self) -> None:
        self._is_sampling = False
        _sample_every(0)

    def _charge(self, index: int, frames: list[FrameType]) -> None:
        looks = self._looks[index] = self._looks[index] + 1
        stall = (
            f"the program at peer {index} spins or blocks {program_line(frames)}: virtual time "
            f"has stood still for {looks * STALL_S:g} real seconds"
        )
        remedy = "wait with `await trio.sleep(0.1)`"
        if looks * STALL_S >= LIMIT_S:
            raise ProgramSpins(f"{stall}; {remedy}, and do long computations before the test")
        if looks == 1:
            _warn(f"{stall}, and the test fails after {LIMIT_S:g}; {remedy}", frames)


def _is_in_trace_function() -> bool:
    """Return whether this thread is in a callback of ``sys.settrace`` or ``sys.monitoring``, where
    any debugger waits at a breakpoint. Python calls no profiler there.
    """
    if sys.getprofile() is not None:  # one that is written in C could not be put back
        return False
    events = []
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    sys.setprofile(None)  # this call is an event
    return not events


def _sample_every(interval_s: float) -> None:
    signal.setitimer(signal.ITIMER_VIRTUAL, interval_s, interval_s)


def _warn(text: str, frames: Iterable[FrameType]) -> None:
    """Issue a warning that no filter turns into an error, and that pytest does not hold back."""
    try:
        warnings.warn(text, stacklevel=1)
    except UserWarning as warning:  # a slow machine must not fail a test
        warnings.showwarning(warning, UserWarning, __file__, 0)
    if capture := _pytest_capture(frames):
        with capture.global_and_fixture_disabled():
            print_to_stderr(f"\nwarning: {text}")


def _pytest_capture(frames: Iterable[FrameType]) -> Any:
    """Return pytest's capture manager, or None if these frames are not those of a pytest test."""
    for frame in frames:
        if frame.f_code.co_name == "pytest_runtest_protocol" and "item" in frame.f_locals:
            return frame.f_locals["item"].config.pluginmanager.get_plugin("capturemanager")
    return None
