"""Interrupts an endless loop in a peer, which simulated time cannot reveal."""

import signal
import traceback
from contextlib import contextmanager

from campaigns.byzantine.oracles import Violation

LIMIT_CPU_S = 30
"""About ten times what the slowest stretch of a run takes."""


@contextmanager
def watchdog():
    """Raise ``Violation`` in the block if it does not end."""
    previous = signal.signal(signal.SIGVTALRM, _interrupt)
    signal.setitimer(signal.ITIMER_VIRTUAL, LIMIT_CPU_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)


def _interrupt(_, frame):
    callers = [caller.name for caller in traceback.extract_stack(frame, limit=4)]
    raise Violation("hang", f"no end after {LIMIT_CPU_S} CPU s, in {' > '.join(callers)}")
