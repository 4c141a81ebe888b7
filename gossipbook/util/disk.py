"""Durable writes: sync files and directories, so that they survive a power loss.

Written data stays in the kernel's cache until ``fsync``. A new or renamed file survives a power
loss only if its directory was synced, too. macOS needs F_FULLFSYNC, because its ``fsync`` does not
flush the drive's cache.
"""

import errno
import os

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

CANNOT_OPEN = (errno.EACCES, errno.EPERM, errno.EISDIR)
CANNOT_SYNC = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EBADF)
"""Errors that mean that directory sync is unsupported, not that the disk has failed. Windows cannot
open any directory, and some network and FUSE file systems cannot sync one.
"""


def sync_descriptor(descriptor: int) -> None:
    """Flush an open file's data to stable storage. Raises OSError."""
    full_sync = getattr(fcntl, "F_FULLFSYNC", None)  # macOS
    if full_sync is not None:
        try:
            fcntl.fcntl(descriptor, full_sync)
        except OSError:  # some file systems support only fsync
            pass
        else:
            return
    os.fsync(descriptor)


def sync_folder(folder: str | os.PathLike[str]) -> None:
    """Flush a directory, so that created, renamed and removed files are durable.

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
