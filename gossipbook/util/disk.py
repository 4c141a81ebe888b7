"""Durable writes: sync files and directories, so that they survive a power loss.

Written data stays in the kernel's cache until ``fsync``. A new or renamed file survives a power
loss only if its directory was synced, too. macOS needs F_FULLFSYNC, because its ``fsync`` does not
flush the drive's cache. The files of a ``scratch_folder`` need none of this.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

CANNOT_OPEN = (errno.EACCES, errno.EPERM, errno.EISDIR)
CANNOT_SYNC = (errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EBADF)
"""Errors that mean that directory sync is unsupported, not that the disk has failed. Windows cannot
open any directory, and some network and FUSE file systems cannot sync one.
"""

_scratch_folders: set[Path] = set()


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
    if is_scratch(folder):
        return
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


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Yield a new folder, which is deleted when the ``with`` block ends. Nothing in it has to
    survive a power loss, so its stores do not wait for the drive.
    """
    with TemporaryDirectory(prefix="gossipbook-") as name:
        folder = Path(name).resolve()
        _scratch_folders.add(folder)
        try:
            yield folder
        finally:
            _scratch_folders.remove(folder)


def is_scratch(folder: str | os.PathLike[str]) -> bool:
    """Return whether this path is that of an open ``scratch_folder``."""
    return Path(folder) in _scratch_folders
