"""Bring files and folders onto the disk, so that they survive a power loss.

The kernel keeps what was written in its cache until ``fsync``; a new or renamed file is there after
a power loss only if its folder was synced, too. macOS needs a request of its own, since ``fsync``
there leaves the drive's cache as it is.

Also keeps file descriptors from forked children, which would hold on to locks and ports.
"""

import errno
import os
from contextlib import suppress
from threading import RLock
from typing import Protocol
from weakref import WeakSet

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

CANNOT_OPEN = (errno.EACCES, errno.EPERM, errno.EISDIR)
CANNOT_SYNC = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EBADF)
"""Errors that say that folders cannot be synced here, not that the disk fails. Windows gives the
first for each folder, and some network and FUSE file systems the second."""


def sync_descriptor(descriptor: int) -> None:
    """Return when all that was written to the open file is on the disk. Raises OSError."""
    full_sync = getattr(fcntl, "F_FULLFSYNC", None)  # macOS
    if full_sync is not None:
        try:
            fcntl.fcntl(descriptor, full_sync)
        except OSError:  # some file systems know only fsync
            pass
        else:
            return
    os.fsync(descriptor)


def sync_folder(folder: str | os.PathLike[str]) -> None:
    """Return when the disk knows which files the folder has: the new, renamed and removed ones.

    Does nothing if this system cannot sync folders. Raises OSError if the disk fails.
    """
    try:
        descriptor = os.open(folder, os.O_RDONLY)
    except OSError as error:
        if error.errno in CANNOT_OPEN:
            return
        raise
    try:
        sync_descriptor(descriptor)
    except OSError as error:
        if error.errno not in CANNOT_SYNC:
            raise
    finally:
        os.close(descriptor)


class _HasDescriptor(Protocol):
    def fileno(self) -> int: ...


FORK_GUARD = RLock()
"""Delays forks by other threads. Hold it from opening a descriptor until ``close_on_fork``."""

_parent_only: WeakSet[_HasDescriptor] = WeakSet()


def close_on_fork(resource: _HasDescriptor) -> None:
    """Keep an open file or socket from forked children, as close-on-exec does for programs."""
    with FORK_GUARD:
        _parent_only.add(resource)


def _detach_in_child() -> None:
    """Point the descriptors at the null device. Their numbers stay taken, so the objects that own
    them cannot close an unrelated file later."""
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
