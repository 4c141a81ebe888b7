"""The file descriptors of this process: raises their limit, and detaches them in forked children.
Otherwise a child would keep its parent's file locks and ports in use.
"""

import os
import sys
from contextlib import suppress
from threading import RLock
from typing import Protocol
from weakref import WeakSet


class _HasDescriptor(Protocol):
    def fileno(self) -> int: ...


FORK_GUARD = RLock()
"""A lock that blocks ``os.fork`` in other threads. Hold it from opening a descriptor until
``close_on_fork`` returns.
"""

FILE_LIMIT = 10_240
"""The limit on open files that a process with peers asks for: the most that every macOS grants."""

_parent_only: WeakSet[_HasDescriptor] = WeakSet()


def raise_file_limit(wanted: int = FILE_LIMIT) -> int:
    """Raise the soft limit on open files to ``wanted``, as far as the system allows. Return how
    many of the wanted files the process may now open.
    """
    if sys.platform == "win32":
        return wanted
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return wanted
    limit = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    while limit > soft:
        with suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return limit
        limit //= 2  # macOS has a lower ceiling than it reports
    return soft


def close_on_fork(resource: _HasDescriptor) -> None:
    """Detach an open file or socket in forked children, as close-on-exec does on exec."""
    with FORK_GUARD:
        _parent_only.add(resource)


def _detach_in_child() -> None:
    """Redirect the registered file descriptors to the null device, in a forked child.

    The descriptor numbers stay allocated. Otherwise a number could be reused, and its old file
    object could later close an unrelated file.
    """
    FORK_GUARD.release()
    for resource in _parent_only:
        with suppress(OSError, ValueError), open(os.devnull, "rb") as null:  # it may be closed
            os.dup2(null.fileno(), resource.fileno(), inheritable=False)
    _parent_only.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=FORK_GUARD.acquire,
        after_in_parent=FORK_GUARD.release,
        after_in_child=_detach_in_child,
    )
