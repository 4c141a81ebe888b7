"""The time: the machine's, or trio's virtual time in tests.

Under trio's ``MockClock`` nothing may take real time: its autojump would run ahead of it. So the
wall clock then follows trio's, and worker threads are not used.
"""

import sys
from collections.abc import Callable
from time import time

import trio

VIRTUAL_EPOCH_S = 1_767_225_600.0
"""2026-01-01 UTC: the start of the wall clock in virtual time."""


def is_virtual_time() -> bool:
    """Whether trio runs on a MockClock."""
    testing = sys.modules.get("trio.testing")
    return testing is not None and isinstance(trio.lowlevel.current_clock(), testing.MockClock)


def default_clock() -> Callable[[], float]:
    """Seconds since 1970: the machine's, or in virtual time trio's since 2026."""
    return (lambda: VIRTUAL_EPOCH_S + trio.current_time()) if is_virtual_time() else time
