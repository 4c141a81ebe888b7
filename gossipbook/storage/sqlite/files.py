"""Store files: SQLite connections, locking, and crash-safe renaming and copying."""

import ctypes
import errno
import os
import shutil
import sqlite3
import sys
from contextlib import ExitStack, suppress
from io import FileIO
from pathlib import Path
from typing import Any, Literal
from weakref import WeakSet

from gossipbook.errors import StoreError
from gossipbook.storage.sqlite.schema import (
    APPLICATION_ID,
    OLDEST_VERSION,
    SCHEMA_VERSION,
)
from gossipbook.util.descriptors import FORK_GUARD, close_on_fork
from gossipbook.util.disk import sync_descriptor, sync_folder

try:
    import fcntl
except ImportError:  # Windows: rely on SQLite's own lock
    fcntl = None  # type: ignore[assignment]


READ_ERRORS = (sqlite3.DatabaseError, UnicodeDecodeError)
"""The exceptions that reading a corrupt file can raise. They include a decoding error, because
SQLite's error message may quote a corrupt schema that is not valid UTF-8.
"""

AUTOCOMMIT: dict[str, Any] = (
    {"autocommit": True} if sys.version_info >= (3, 12) else {"isolation_level": None}
)
"""Connection options that make each statement a transaction unless BEGIN opens one. They are
explicit because Python's default will change.
"""


TRANSIENT_ERRNOS = (
    errno.EWOULDBLOCK,
    errno.ENOSPC,
    errno.EDQUOT,
    errno.ENOMEM,
    errno.ENFILE,
)
TRANSIENT_CODES = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_FULL)

WAL_VERSIONS = b"\x02\x02"
"""Bytes 18 and 19 of an SQLite header (write and read version) in write-ahead log mode."""


class _Connection(sqlite3.Connection):
    """An SQLite connection that a forked child process cannot close.

    Closing the connection in the child would checkpoint and delete the write-ahead log while the
    parent is still writing to it.
    """

    is_inherited = False

    def close(self) -> None:
        if not self.is_inherited:
            super().close()


_connections: WeakSet[_Connection] = WeakSet()


def _abandon_connections() -> None:
    """In a forked child, leak the inherited SQLite connections on purpose, since garbage collection
    would close them.
    """
    for connection in _connections:
        connection.is_inherited = True
        # A Python reference is not enough: the interpreter drops those when it exits.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(connection))
    _connections.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_abandon_connections)


def absolute(path: Path) -> Path:
    """Return the path of a store file, independent of the working directory.

    A symbolic link is followed, since SQLite keeps the write-ahead log next to its target.
    """
    try:
        return Path(os.path.realpath(path)) if path.is_symlink() else path.absolute()
    except OSError as error:
        raise StoreError(f"the store {path} cannot be opened: {error}") from error


def connect(
    path: Path | Literal["", ":memory:"], *, check_same_thread: bool = True
) -> sqlite3.Connection:
    """Open an SQLite connection in autocommit mode. The connection does not wait for locks, needs
    no temporary folder, and syncs durably even on macOS.
    """
    # SQLite reads a relative name such as "file:a.db" or ":memory:" as a URI or a special name.
    name = path.absolute() if isinstance(path, Path) else path
    connection = _Connection(name, timeout=0, check_same_thread=check_same_thread, **AUTOCOMMIT)
    _connections.add(connection)
    try:
        for setting in ("temp_store = MEMORY", "fullfsync = ON", "checkpoint_fullfsync = ON"):
            connection.execute(f"PRAGMA {setting}")
    except BaseException:
        connection.close()
        raise
    return connection


def connect_exclusively(
    path: Path, *, check_kind: bool = False, malformed: bool = False
) -> sqlite3.Connection:
    """Open a connection with an exclusive lock and a write-ahead log. Raises sqlite3.Error."""
    connection = connect(path, check_same_thread=False)
    try:
        connection.text_factory = bytes  # a corrupt type byte must not become a decoding error
        connection.execute("PRAGMA locking_mode = EXCLUSIVE")
        if malformed:  # lets SQLite read a file with a broken schema or missing pages
            connection.execute("PRAGMA writable_schema = ON")
        if check_kind:
            _check_kind(connection, path)
        (mode,) = connection.execute("PRAGMA journal_mode = WAL").fetchone()
        if mode != b"wal":
            raise sqlite3.OperationalError("SQLite cannot use a write-ahead log at this location")
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute("PRAGMA trusted_schema = OFF")
    except BaseException:
        connection.close()
        raise
    return connection


def _check_kind(connection: sqlite3.Connection, path: Path) -> None:
    """Raise StoreError unless the file is a gossipbook store in a supported format."""
    (application,) = connection.execute("PRAGMA application_id").fetchone()
    (version,) = connection.execute("PRAGMA user_version").fetchone()
    if application != APPLICATION_ID:
        if path.stat().st_size < 512:
            raise StoreError(
                f"{path} is empty. If it was this peer's store, it has been truncated: move it "
                "away and restart with --rejoin (rejoin=True); the peer then fetches its history "
                "from other peers"
            )
        raise StoreError(f"{path} is an SQLite database of another program; name another file")
    if not OLDEST_VERSION <= version <= SCHEMA_VERSION:
        raise StoreError(
            f"{path} was written by another version of gossipbook (format {version}, this one "
            f"supports {OLDEST_VERSION} to {SCHEMA_VERSION}); open it with that version, or start "
            "a new store"
        )


def lock(path: Path) -> FileIO | None:
    """Acquire the store's lock file. Tools that only copy the store take this lock too. Raises
    StoreError.

    The lock is released by ``unlock`` or when this process exits. Forked children do not inherit
    the lock.
    """
    if fcntl is None:
        return None
    try:
        with FORK_GUARD:
            descriptor = os.open(f"{path}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            file = FileIO(descriptor, "r+")
            close_on_fork(file)
    except OSError as error:
        raise StoreError(f"the store {path} cannot be opened: {error}") from error
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        with file:
            holder = os.pread(descriptor, 32, 0).decode(errors="replace").strip() or "unknown"
        raise StoreError(
            f"the store {path} is in use by another peer (process {holder}); stop that process "
            "first, or give this peer its own store and key"
        ) from error
    with suppress(OSError):  # the process id is only for the message above
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
    return file


def unlock(lock_file: FileIO | None) -> None:
    """Release the lock that ``lock`` returned."""
    if lock_file is not None:
        # Closing is not enough while a child that was just forked still shares the descriptor.
        with lock_file, suppress(OSError):
            fcntl.flock(lock_file, fcntl.LOCK_UN)


def header_versions(path: Path) -> bytes:
    """Return the write and read versions in the file's SQLite header; see ``WAL_VERSIONS``."""
    with open(path, "rb") as file:
        return file.read(20)[18:]


def rename(complete: Path, path: Path) -> None:
    """Rename a complete database durably. First delete any stale write-ahead log at the target,
    which SQLite would apply to the new file.
    """
    for suffix in ("-wal", "-shm"):
        Path(f"{path}{suffix}").unlink(missing_ok=True)
    os.replace(complete, path)
    sync_folder(path.parent)


def remove(path: Path) -> None:
    """Delete a database with its write-ahead log."""
    for suffix in ("", "-wal", "-shm"):
        Path(f"{path}{suffix}").unlink(missing_ok=True)


def set_aside(path: Path, connection: sqlite3.Connection | None = None) -> Path:
    """Back up a corrupt file unchanged, close ``connection`` if given, and return the backup's
    path.
    """
    number = 1
    while Path(f"{path}.damaged-{number}").exists():
        number += 1
    copy = Path(f"{path}.damaged-{number}")
    with ExitStack() as originals:
        try:
            for suffix in ("", "-wal"):
                if os.path.exists(f"{path}{suffix}"):
                    original = originals.enter_context(open(f"{path}{suffix}", "rb"))
                    with open(f"{copy}{suffix}", "wb") as file:
                        shutil.copyfileobj(original, file)
                        file.flush()
                        sync_descriptor(file.fileno())
            sync_folder(path.parent)
        except OSError:
            remove(copy)
            raise
        finally:  # before the originals: closing these drops the locks that SQLite has on them
            if connection is not None:
                connection.close()
    return copy


def cannot_open(path: Path, error: Exception) -> StoreError:
    """Return the StoreError that explains why opening the store failed."""
    code = getattr(error, "sqlite_errorcode", 0) & 0xFF
    if code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
        return StoreError(f"the store {path} is in use by another process; stop that process")
    if code in (sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT):
        return StoreError(
            f"{path} is not a gossipbook store, or its header is corrupt ({error}). If the file "
            "was this peer's store, move it elsewhere and restart with --rejoin (rejoin=True). "
            "The peer will fetch its history from other peers before it signs anything"
        )
    return StoreError(f"the store {path} cannot be opened: {error}")


def is_transient(error: BaseException) -> bool:
    """Return whether a store error may go away by itself: whether its cause is a lock, a full disk
    or another resource shortage.
    """
    if isinstance(error, OSError):
        return error.errno in TRANSIENT_ERRNOS
    if isinstance(error, sqlite3.Error):
        return getattr(error, "sqlite_errorcode", 0) & 0xFF in TRANSIENT_CODES
    return error.__cause__ is not None and is_transient(error.__cause__)


def is_not_a_database(error: Exception) -> bool:
    return getattr(error, "sqlite_errorcode", 0) & 0xFF == sqlite3.SQLITE_NOTADB


def is_damage(error: Exception) -> bool:
    """Return whether an error means that the file is corrupt, as opposed to a failing disk."""
    if isinstance(error, UnicodeDecodeError):
        return True
    code = getattr(error, "sqlite_errorcode", 0)
    return code == sqlite3.SQLITE_IOERR_SHORT_READ or code & 0xFF in (
        sqlite3.SQLITE_CORRUPT,
        sqlite3.SQLITE_NOTADB,
        sqlite3.SQLITE_FORMAT,
        sqlite3.SQLITE_TOOBIG,
        sqlite3.SQLITE_ERROR,  # a missing table or column
    )
