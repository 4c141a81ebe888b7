"""Interrupts a program that keeps virtual time from passing.

A loop without an ``await`` never returns to trio, so a thread watches the clock, and a signal
handler raises the error. The thread's own signal finds a blocked program. It rarely finds one that
yields to trio, where threads switch, so a CPU timer samples the main thread too.
"""

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from traceback import walk_stack
from types import FrameType

from trio.lowlevel import current_clock, currently_ki_protected

from gossipbook.testing.activity import current_program, package_of, program_line

STALL_S = 5.0
"""The real time between two looks at the virtual clock. A whole run usually takes under 1 s."""

SAMPLE_S = 0.001


class ProgramSpins(BaseException):
    """Not an ``Exception``, which a retry loop would catch, and Hypothesis shrink for minutes."""


@contextmanager
def interrupting_spins() -> Iterator[None]:
    """Raise ProgramSpins in a program that runs while virtual time has stalled."""
    if sys.platform == "win32" or threading.current_thread() is not threading.main_thread():
        yield
        return
    clock, main_thread = current_clock(), threading.get_ident()
    ended = threading.Event()
    seen_s: float | None = None

    def watch() -> None:
        nonlocal seen_s
        while not ended.wait(STALL_S):
            if seen_s == clock.current_time():
                signal.setitimer(signal.ITIMER_VIRTUAL, SAMPLE_S, SAMPLE_S)
                signal.pthread_kill(main_thread, signal.SIGVTALRM)
            else:
                signal.setitimer(signal.ITIMER_VIRTUAL, 0)
                seen_s = clock.current_time()

    def interrupt(_: int, innermost: FrameType | None) -> None:
        nonlocal seen_s
        index, frames = current_program.get(), [frame for frame, _ in walk_stack(innermost)]
        if index is None or seen_s != clock.current_time() or currently_ki_protected():
            return
        seen_s = None
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        if {"bdb", "_pydevd_bundle"}.isdisjoint(map(package_of, frames)):  # not at a breakpoint
            raise ProgramSpins(
                f"the program at peer {index} spins or blocks {program_line(frames)}: virtual time "
                f"has stood still for {STALL_S:g} real seconds; wait with `await trio.sleep(0.1)`"
            )

    previous = signal.signal(signal.SIGVTALRM, interrupt)
    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield
    finally:
        ended.set()
        watcher.join()
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)
