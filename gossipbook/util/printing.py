"""Printing for a process that must outlive its output.

A peer may run on after a logout, after the reader of its pipe has exited, or while the disk of its
log is full. A message is then lost, which is better than ending a peer that others depend on.
"""

import os
import sys
from contextlib import suppress


def print_to_stderr(text: str) -> None:
    """Print a line on stderr if that is possible. It never raises."""
    if sys.stderr is not None:  # ``print`` would fall back on stdout
        with suppress(Exception):  # an application may have installed any kind of stream
            print(text, file=sys.stderr, flush=True)


def discard_unwritable_output() -> None:
    """Redirect stdout or stderr to the null device if it cannot be flushed. Call it just before the
    exit, at which Python would try again, and change the exit status to 120.
    """
    for stream in filter(None, [sys.stdout, sys.stderr]):
        try:
            stream.flush()
        except OSError:
            with suppress(OSError), open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), stream.fileno())
