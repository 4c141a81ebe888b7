"""Lets the processes that start with one key take turns at its usage record (``key_usage.py``).

Each start replaces that record, so one of two simultaneous starts could drop the other's network.
They lock the key's file, which is never replaced.
"""

import time
from contextlib import ExitStack, suppress
from pathlib import Path

from gossipbook.key_usage import add_network

LOCK_WAIT_S = 5.0
"""Another start locks the key's file for one write. A wrapper, as in ``flock KEY COMMAND``, never
releases it, so a start goes on without the lock after this time.
"""
_LOCK_POLL_S = 0.05


def add_network_in_turn(key_file: Path, network_id: bytes) -> None:
    """Call ``add_network`` with the key's file locked, if its file system allows that."""
    import filelock  # only a first start pays for this import

    with ExitStack() as stack:
        with suppress(OSError):
            descriptor = stack.enter_context(key_file.open("rb")).fileno()
            for _ in range(round(LOCK_WAIT_S / _LOCK_POLL_S)):
                if filelock.lock_descriptor(descriptor, blocking=False):
                    stack.callback(filelock.unlock_descriptor, descriptor)
                    break
                time.sleep(_LOCK_POLL_S)
        add_network(key_file, network_id)
