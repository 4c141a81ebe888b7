"""A real machine's pens (``gossip/signing/pens.py``): empty files in a private folder in memory.

To take a pen is to delete its file, which only one process can do. A folder on a disk would get
into backups, and one that others may write would let them forge a pen and fork our log. So such a
folder counts as none, as on macOS and Windows, where each process begins a new log.
"""

import os
import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

SHARED_MEMORY = "/dev/shm"
MAX_PENS = 4_096
"""Beyond this number, the older half is dropped. Nobody takes the pen of a discarded key."""


class SharedMemoryPens:
    """The pens of this user on this machine. A failure only costs a new log, so none is raised."""

    def put(self, name: bytes) -> None:
        with suppress(OSError), _folder() as folder:
            os.close(os.open(name.hex(), os.O_CREAT | os.O_WRONLY, 0o600, dir_fd=folder))
            names = os.listdir(folder)
            if len(names) > MAX_PENS:
                names.sort(key=lambda pen: os.stat(pen, dir_fd=folder).st_mtime_ns)
                for old in names[: len(names) // 2]:
                    os.unlink(old, dir_fd=folder)

    def take(self, name: bytes) -> bool:
        with suppress(OSError), _folder() as folder:
            os.unlink(name.hex(), dir_fd=folder)
            return True
        return False

    def draw(self) -> bytes:
        return secrets.token_bytes(16)


@contextmanager
def _folder() -> Iterator[int]:
    """Open the folder of pens, and create it if needed. Raises OSError if it is unfit."""
    if sys.platform != "linux" or not _is_tmpfs(SHARED_MEMORY):
        raise OSError(f"{SHARED_MEMORY} is not in memory")
    path = Path(SHARED_MEMORY, f"gossipbook-pens-{os.geteuid()}")
    path.mkdir(mode=0o700, exist_ok=True)
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        status = os.fstat(folder)
        if status.st_uid != os.geteuid() or status.st_mode & 0o077:
            raise PermissionError(f"{path} is not private")
        if status.st_dev != os.stat(SHARED_MEMORY).st_dev and not _is_tmpfs(str(path)):
            raise OSError(f"{path} is not in memory")
        yield folder
    finally:
        os.close(folder)


def _is_tmpfs(mount_point: str) -> bool:
    """Return whether the latest file system that was mounted there is in memory."""
    mounts = [line.split() for line in Path("/proc/self/mounts").read_bytes().splitlines()]
    kinds = [kind for _, point, kind, *_ in mounts if point == os.fsencode(mount_point)]
    return kinds[-1:] == [b"tmpfs"]
