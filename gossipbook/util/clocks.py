"""Wall clock selection: the machine's time, or trio's virtual time in tests.

Trio's ``MockClock`` can skip ahead whenever all tasks wait, so it would outrun any work that takes
real time. Under a ``MockClock``, the wall clock therefore follows trio's clock, and worker threads
are not used.
"""

import sys
from collections.abc import Callable
from time import time

import trio

VIRTUAL_EPOCH_S = 1_767_225_600.0
"""2026-01-01 UTC: the start of the wall clock in virtual time."""


def is_virtual_time() -> bool:
    """Return whether trio runs on a MockClock."""
    testing = sys.modules.get("trio.testing")
    return testing is not None and isinstance(trio.lowlevel.current_clock(), testing.MockClock)


def default_clock() -> Callable[[], float]:
    """Return a clock in seconds since 1970: the machine's, or a virtual one that starts in 2026."""
    return (lambda: VIRTUAL_EPOCH_S + trio.current_time()) if is_virtual_time() else time
