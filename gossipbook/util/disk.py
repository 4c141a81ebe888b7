"""Bring files and folders onto the disk, so that they survive a power loss.

The kernel keeps what was written in its cache until ``fsync``; a new or renamed file is there after
a power loss only if its folder was synced, too. macOS needs a request of its own, since ``fsync``
there leaves the drive's cache as it is.
"""

import errno
import os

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
