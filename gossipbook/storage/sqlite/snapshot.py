"""Snapshots: consistent reads of an SQLite file that block no writer and need no right to write.

A file that is complete by itself is read in place. A file with a write-ahead log or a journal is
copied first, because its peer may be running, and SQLite would write to it in order to recover it.

The copy is consistent even while a peer writes::

    read the log's header --> copy the file --> copy the log --> read the log's header again

SQLite changes the file only by moving pages there from the log, and gives the log a new header
before it reuses the log's space. If the header is the same, the copied log therefore has every page
that changed while the file was copied. Otherwise the copy is repeated.

A peer that updates its main file every few seconds reuses its log as often, so a longer copy would
never succeed. The reader therefore holds a shared ``flock`` on the log, which SQLite never locks,
and the peer postpones those updates. The lock is only a hint: no result depends on it.
"""

import errno
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from gossipbook.errors import StoreError
from gossipbook.storage.environment import NO_ROOM, SIZE_LIMIT, condition_of, explain
from gossipbook.storage.sqlite.files import remove, require_own_log

WAL_HEADER_BYTES = 32

ATTEMPTS = 20
"""A busy peer reuses its log about once a second, so only the copy of a large archive fails so
often.
"""

_RECOVERY_SUFFIXES = ("-wal", "-journal")


class FileChanged(Exception):
    """A file has changed while it was read in place, as when its peer has just started."""


def needs_copy(path: Path) -> bool:
    """Return whether a database cannot be read in place. A log or a journal may hold part of it,
    and an empty log belongs to a running peer, which may write at any time.
    """
    return any(Path(f"{path}{suffix}").exists() for suffix in _RECOVERY_SUFFIXES)


@contextmanager
def unchanged(path: Path) -> Iterator[None]:
    """Guard a block that reads a file in place. If the file has changed meanwhile, whatever the
    block found is void, and FileChanged is raised.
    """
    before = _version(path)
    try:
        yield
    except Exception:  # but no interruption, since the caller would begin again
        if _version(path) == before:
            raise
        raise FileChanged(path) from None
    if _version(path) != before:
        raise FileChanged(path)


@contextmanager
def temporary_copy(path: Path) -> Iterator[Path]:
    """Yield the path of a consistent copy of a database, which SQLite may recover. Raises
    StoreError and OSError.
    """
    with ExitStack() as stack:
        try:
            copy = Path(stack.enter_context(_temporary_folder(path.parent)), path.name).absolute()
            copy_database(path, copy)
        except OSError as error:
            is_unreadable = str(error.filename).startswith(str(path)) and not error.filename2
            if is_unreadable and condition_of(error) not in (NO_ROOM, SIZE_LIMIT):
                raise
            raise StoreError(
                f"{path} cannot be copied to the temporary folder, which is needed to read it: "
                f"{explain(error)}, or name another folder in TMPDIR"
            ) from error
        yield copy


def copy_database(path: Path, copy: Path) -> None:
    """Copy a database with its write-ahead log or journal, as a crash at one moment would have left
    them. Raises StoreError and OSError.
    """
    require_own_log(path)
    with ExitStack() as locks:
        for _ in range(ATTEMPTS):
            with suppress(OSError):  # at each attempt, since the log may be a new file
                locks.enter_context(_locked_log(path, shared=True))
            before = _generation(path)
            remove(copy)
            shutil.copyfile(path, copy)
            for suffix in _RECOVERY_SUFFIXES:
                with suppress(FileNotFoundError):
                    shutil.copyfile(f"{path}{suffix}", f"{copy}{suffix}")
            if _generation(path) == before:
                return
    raise StoreError(
        f"{path} changes faster than it can be copied; try again when its peer is less busy, or "
        "stop the peer"
    ) from BlockingIOError(errno.EWOULDBLOCK, "busy")  # marks the failure as temporary


def is_being_copied(path: Path) -> bool:
    """Return whether ``copy_database`` is known to be reading this database, in any process."""
    try:
        with _locked_log(path, shared=False):
            return False
    except OSError as error:
        return isinstance(error, BlockingIOError)


@contextmanager
def _locked_log(path: Path, *, shared: bool) -> Iterator[None]:
    """Lock a database's log without waiting. Raises BlockingIOError, and other OSErrors."""
    if sys.platform == "win32":  # whose locks would make the peer's writes fail
        yield
        return
    import fcntl

    with open(f"{path}-wal", "rb") as log:
        fcntl.flock(log, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        try:
            yield
        finally:
            fcntl.flock(log, fcntl.LOCK_UN)  # a forked child may share the descriptor


def _generation(path: Path) -> tuple[int | bytes, ...]:
    """Return a value that changes whenever a copy in progress may have become inconsistent."""
    try:
        with open(f"{path}-wal", "rb") as log:
            header = log.read(WAL_HEADER_BYTES)
    except FileNotFoundError:
        header = b""
    return (path.stat().st_ino, header) if header else _version(path)


def _version(path: Path) -> tuple[int, ...]:
    status = path.stat()
    return status.st_ino, status.st_size, status.st_mtime_ns


def _temporary_folder(fallback: Path) -> TemporaryDirectory[str]:
    """Create a temporary folder. It is created under ``fallback`` if the system has no temporary
    directory, as in some containers.
    """
    try:
        return TemporaryDirectory(prefix="gossipbook-")
    except FileNotFoundError:
        return TemporaryDirectory(prefix="gossipbook-", dir=fallback)
