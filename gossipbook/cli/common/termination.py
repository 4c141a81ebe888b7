"""Clean-up after SIGTERM and SIGHUP, for commands that make temporary copies of a store.

By default these signals end Python without running any ``finally`` block.
"""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

CLEAN_UP_S = 5.0
"""The limit on the clean-up, which may flush output to a pipe that nobody reads."""

_SIGNALS = {signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)}  # Windows has no SIGHUP


@contextmanager
def unwinding_on_termination() -> Iterator[None]:
    """Let these signals unwind the block before they end the process. A signal that is already
    handled or ignored, as under nohup, stays so.
    """
    watched: list[int] = []
    if threading.current_thread() is threading.main_thread():  # no other may set a handler
        watched = [number for number in _SIGNALS if signal.getsignal(number) == signal.SIG_DFL]
    arrived = None

    def unwind(number: int, frame: object) -> None:
        nonlocal arrived
        if arrived is None:  # a repeat must not interrupt the clean-up
            arrived = number
            limit = threading.Timer(CLEAN_UP_S, os._exit, [128 + number])
            limit.daemon = True
            limit.start()
            raise SystemExit(128 + number)

    for number in watched:
        signal.signal(number, unwind)
    try:
        yield
    finally:
        for number in watched:
            signal.signal(number, signal.SIG_DFL)
        if arrived is not None:
            signal.raise_signal(arrived)  # so that the parent sees the cause
