"""The on-disk ledger: blocks by hash, in the SQLite file ``STORE.ledger``.

The ledger is separate from the store file, so it does not slow down the store's start-up check,
repairs or writes of votes. The store's lock covers the ledger too. The ledger is not tied to one
network and survives a continuation, because a block is used only if a checkpoint leads to the
block's hash.

The file is created by the first write. A corrupt file is copied to ``STORE.ledger.damaged-N``, and
replaced by a file with every intact block (``ledger_salvage.py``). A file that another program has
rewritten, as with another page size or journal mode, is used as it is.

SQLite cannot tell whose journal lies next to a file. If a copy of the ledger is restored after a
crash, it would roll the old file's write back in the copy, and cut the copy to the old file's size.
A journal is therefore applied only to a file that is not intact without it.
"""

import errno
import logging
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

import trio

from gossipbook.errors import StoreError
from gossipbook.ledger.tree import LedgerBlock, block_id
from gossipbook.storage.environment import condition_of, explain
from gossipbook.storage.sqlite.files import (
    JOURNAL_VERSIONS,
    READ_ERRORS,
    WAL_VERSIONS,
    Access,
    connect,
    has_content,
    has_schema,
    header_versions,
    ignoring_damage,
    integrity_problem,
    is_damage,
    quarantine,
    remove,
    rename,
    require_own_log,
)
from gossipbook.storage.sqlite.ledger_salvage import PAGE_BYTES, salvage_blocks
from gossipbook.storage.sqlite.snapshot import temporary_copy
from gossipbook.storage.sqlite.worker import Worker
from gossipbook.util.disk import copy_access, draft_path, is_scratch, sync_descriptor, sync_folder

APPLICATION_ID = 0x67626C31
LEDGER_VERSION = 1

SCHEMA = f"""
PRAGMA page_size = {PAGE_BYTES};
PRAGMA auto_vacuum = NONE;
BEGIN;
CREATE TABLE blocks (id BLOB NOT NULL UNIQUE, time_ms INTEGER NOT NULL, data BLOB NOT NULL);
CREATE INDEX blocks_by_time ON blocks (time_ms);
PRAGMA application_id = {APPLICATION_ID};
PRAGMA user_version = {LEDGER_VERSION};
COMMIT;
"""

_USUAL_HEADER = {
    16: PAGE_BYTES.to_bytes(2, "big") + JOURNAL_VERSIONS + b"\0",  # no reserved bytes
    52: bytes(4),  # no auto-vacuum
    64: bytes(4),
}
"""The bytes in the SQLite header of a ledger that we have created, by offset. If corruption changes
them, SQLite overwrites pages in use, so a file with other values is checked before it is used.
"""

OWNER_WAIT_S = 0.25
"""How long a peer waits for another program's lock. It is short because the peer's reads queue
behind a waiting write, and the peer repeats a write anyway.
"""

READER_WAIT_S = 10.0
"""How long a command waits for a peer's write."""

_NEEDS_ROLLBACK = (sqlite3.SQLITE_READONLY_ROLLBACK, sqlite3.SQLITE_CANTOPEN)
"""The errors of a reader that finds the journal of an interrupted write."""


log = logging.getLogger("gossipbook.storage")


class LedgerFile:
    """Blocking access to a ledger file. With ``repairs=False``, the file is only read, also while
    its peer runs, and corruption is only reported.

    Its methods raise StoreError if the disk or the environment fails.
    """

    def __init__(self, path: Path, *, repairs: bool = True) -> None:
        self.path = path
        self.damage: list[str] = []
        """Descriptions of the corruption found so far."""
        self._repairs = repairs
        self._connection: sqlite3.Connection | None = None
        self._resources = ExitStack()
        self._is_checked = False
        self._is_journal_checked = False
        self._is_expected = False  # whether a missing file means lost data
        self._copy: Path | None = None  # the backup of the corrupt file, until a repair succeeds

    def close(self) -> None:
        """Close the file. The next call opens it again."""
        if self._connection is not None:
            with suppress(sqlite3.Error):
                self._connection.close()
            self._connection = None
        self._resources.close()

    def expect(self) -> None:
        """Mark the file as required, so that its absence is reported in ``damage``."""
        self._is_expected = True
        self._exists()

    def create(self) -> None:
        """Create the file if it is missing."""
        if not self._exists():
            self._run(partial(self._put, (), 0))

    def get(self, id: bytes) -> bytes | None:
        """Return the block with this id, or None if it is missing. With ``repairs=False`` its hash
        is not verified.
        """
        return self._run(partial(self._get, id)) if self._exists() else None

    def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        """Add these blocks durably, and delete all blocks older than ``drop_before_ms``."""
        if self._exists() or blocks:
            self._run(partial(self._put, blocks, drop_before_ms))

    def newest(self) -> bytes | None:
        """Return an intact block with the latest time, or None if there is none."""
        return self._run(_newest) if self._exists() else None

    def copy_to(self, target: Path) -> None:
        """Write a consistent copy of the file, unless it is missing or ``damage`` is found."""
        if self._exists():
            self._run(partial(_copy, target))

    def _exists(self) -> bool:
        try:
            if self.path.exists():
                return True
        except OSError as error:
            raise self._failure(error) from error
        self.close()
        if self._is_expected:
            self._is_expected = False
            self.damage.append(f"{self.path} is missing")
        return False

    def _get(self, id: bytes, connection: sqlite3.Connection) -> bytes | None:
        row = connection.execute("SELECT data FROM blocks WHERE id = ?", (id,)).fetchone()
        if row is not None:
            data = row[0] if type(row[0]) is bytes else b""
            if self._repairs and block_id(data) != id:  # the index may lead to another block
                raise _malformed(f"block {id.hex()[:16]} does not match its hash")
            return data
        if not self._is_checked:  # a corrupt index hides blocks without any error
            _check_integrity(connection)
            self._is_checked = True
        return None

    def _put(
        self, blocks: Sequence[LedgerBlock], drop_before_ms: int, connection: sqlite3.Connection
    ) -> None:
        _write(connection, self.path, blocks, drop_before_ms)
        # A commit is durable once the journal's deletion is. SQLite would not sync that if nothing
        # has changed, as when a write is repeated after a crash or after this very sync has failed.
        sync_folder(self.path.parent)

    def _run[T](self, work: Callable[[sqlite3.Connection], T]) -> T | None:
        try:
            try:
                return work(self._open())
            except READ_ERRORS as error:
                if not (is_damage(error) or isinstance(error, sqlite3.IntegrityError)):
                    raise
                self.close()
                problem = f"{self.path} is corrupt ({' '.join(str(error).split())})"
            if not self._repairs:
                self.damage[:] = [problem]
                return None
            self._repair(problem)
            return work(self._open())
        except (*READ_ERRORS, sqlite3.Error, OSError) as error:
            self.close()  # which rolls back
            raise self._failure(error) from error

    def _failure(self, error: Exception) -> StoreError:
        return StoreError(f"{self.path}: {explain(error) if condition_of(error) else error}")

    def _open(self) -> sqlite3.Connection:
        if self._connection is None:
            self._connection = self._open_to_write() if self._repairs else self._open_to_read()
        return self._connection

    def _open_to_write(self) -> sqlite3.Connection:
        if not self.path.exists():
            self._replace(())
        self._is_expected = True
        require_own_log(self.path)
        # Only once: after a failed write of our own, the file may look intact and not be durable.
        if not self._is_journal_checked and self._has_needless_journal():
            with open(self.path, "rb+") as file:
                sync_descriptor(file.fileno())
            _journal_of(self.path).unlink()
            sync_folder(self.path.parent)
        self._is_journal_checked = True
        return _connect_checked(self.path, "write", OWNER_WAIT_S)

    def _open_to_read(self) -> sqlite3.Connection:
        require_own_log(self.path)
        if header_versions(self.path) != WAL_VERSIONS:  # else even a reader creates files
            try:
                return _connect_checked(self.path, "read", READER_WAIT_S)
            except sqlite3.OperationalError as error:
                if error.sqlite_errorcode not in _NEEDS_ROLLBACK:
                    raise
        copy = self._resources.enter_context(temporary_copy(self.path))
        if self._has_needless_journal(copy):
            _journal_of(copy).unlink()
        return _connect_checked(copy, "write", 0)

    def _has_needless_journal(self, copy: Path | None = None) -> bool:
        """Return whether the file, or its ``copy``, has a journal but is intact without it. Warn if
        so. The interrupted write then was complete, had not begun, or was to another file.
        """
        path = copy or self.path
        if not (_is_hot(_journal_of(path)) and _is_intact(path)):
            return False
        log.warning(
            "%s is not applied, because the ledger is intact without it; it was left by a crash, "
            "and may belong to a file that has been replaced since",
            _journal_of(self.path),
        )
        return True

    def _repair(self, problem: str) -> None:
        """Back up the corrupt ledger file, and replace it with a new one that holds its intact
        blocks.
        """
        try:
            # Filling the disk at each attempt would make the store's writes fail, too.
            needed_bytes = (1 if self._copy else 2) * self.path.stat().st_size
            if shutil.disk_usage(self.path.parent).free < needed_bytes:
                raise OSError(errno.ENOSPC, f"its repair needs {needed_bytes:,} free bytes")
            self._copy = self._copy or quarantine(self.path)
            self._replace(salvage_blocks(self.path))
        except sqlite3.Error, OSError:
            if problem not in self.damage:
                self.damage.append(problem)
            raise
        self.damage.append(f"{problem}; it was kept as it was found: {self._copy}")
        self._copy = None

    def _replace(self, blocks: Iterable[LedgerBlock]) -> None:
        """Write a ledger with these blocks under a temporary name, and rename it."""
        fresh = draft_path(self.path, "new")
        try:
            remove(fresh)
            with closing(_connect(fresh)) as connection:
                connection.executescript(SCHEMA)
                _write(connection, fresh, blocks, 0)
            rename(fresh, self.path)
        except sqlite3.Error, OSError:
            with suppress(OSError):
                remove(fresh)
            raise


class SqliteLedger:
    """Asynchronous access to a ``LedgerFile``, through its own worker thread."""

    def __init__(self, file: LedgerFile, *, is_closed: bool = False) -> None:
        self.file = file
        self.damage = file.damage
        self._worker = Worker()
        self._lock = trio.Lock()
        self._is_used = False
        self._is_closed = is_closed

    async def get(self, id: bytes) -> bytes | None:
        """Return the block with this id, or None. Raises StoreError."""
        return await self._run(partial(self.file.get, id))

    async def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        """Add these blocks durably, and delete those older than ``drop_before_ms``. Raises
        StoreError.
        """
        await self._run(partial(self.file.put, blocks, drop_before_ms=drop_before_ms))

    async def create(self) -> None:
        """Create the file if it is missing. Raises StoreError."""
        if not os.path.exists(self.file.path):  # checked here to avoid waiting for the lock
            await self._run(self.file.create)

    async def aclose(self) -> None:
        """Wait for the call in progress, close the file and end the thread. This method cannot be
        cancelled.
        """
        self._is_closed = True
        if self._is_used and not self._worker.is_inherited:
            with trio.CancelScope(shield=True):
                async with self._lock:
                    await self._worker.run(self.file.close)
        self._is_used = False
        self._worker.end()

    async def _run[T](self, work: Callable[[], T]) -> T:
        async with self._lock:
            if self._is_closed:  # the store's lock no longer covers the file
                raise StoreError(
                    f"{self.file.path} is closed; use the ledger only while its store is open"
                )
            self._is_used = True
            return await self._worker.run(work)


_INSERT = (
    "INSERT INTO blocks VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE "
    "SET time_ms = excluded.time_ms, data = excluded.data "
    "WHERE (time_ms, data) IS NOT (excluded.time_ms, excluded.data)"
)


def _write(
    connection: sqlite3.Connection, path: Path, blocks: Iterable[LedgerBlock], drop_before_ms: int
) -> None:
    connection.execute("BEGIN IMMEDIATE")
    connection.executemany(_INSERT, blocks)
    if drop_before_ms:
        connection.execute("DELETE FROM blocks WHERE time_ms < ?", (drop_before_ms,))
    copy_access(path, _journal_of(path))  # SQLite copies only the mode, and a crash leaves the file
    connection.execute("COMMIT")


def _newest(connection: sqlite3.Connection) -> bytes | None:
    rows = connection.execute("SELECT id, data FROM blocks ORDER BY time_ms DESC LIMIT 1")
    return next((data for id, data in rows.fetchall() if _is_block(id, data)), None)


def _copy(target: Path, connection: sqlite3.Connection) -> None:
    with closing(_connect(target)) as copy:
        # Take the lock first: ``backup`` would wait for it forever.
        connection.execute("BEGIN")
        connection.execute("SELECT 1 FROM blocks LIMIT 1").fetchall()
        connection.backup(copy)
        connection.execute("COMMIT")
        copy.execute("PRAGMA journal_mode = DELETE")


def _connect(path: Path, access: Access = "write", wait_s: float = 0) -> sqlite3.Connection:
    connection = connect(path, check_same_thread=False, access=access, wait_s=wait_s)
    try:
        connection.text_factory = bytes  # a corrupt type byte must not become a decoding error
        for setting in (
            "synchronous = OFF" if is_scratch(path.parent) else "synchronous = FULL",
            "trusted_schema = OFF",
            "cell_size_check = ON",
            "cache_size = -256",
            "wal_autocheckpoint = 1",  # no commit stays only in a log that another program chose
        ):
            connection.execute(f"PRAGMA {setting}")
    except BaseException:
        connection.close()
        raise
    return connection


def _connect_checked(path: Path, access: Access, wait_s: float) -> sqlite3.Connection:
    """Connect to a file. Raises sqlite3.DatabaseError unless it has a ledger's format."""
    # On a connection of its own, because reading the header drops this process's locks on the file.
    with closing(_connect(path, access, wait_s)) as connection:
        _check_format(connection, path)
    return _connect(path, access, wait_s)


def _check_format(connection: sqlite3.Connection, path: Path) -> None:
    connection.execute("BEGIN")  # so that no other process changes the size
    is_ledger = has_schema(connection, SCHEMA)  # first, since reading rolls back a crashed write
    application, version, page_count = (
        connection.execute(f"PRAGMA {name}").fetchone()[0]
        for name in ("application_id", "user_version", "page_count")
    )
    size_bytes = path.stat().st_size
    connection.execute("COMMIT")
    with open(path, "rb") as file:
        header = file.read(100)
    is_marked = (application, version) in ((APPLICATION_ID, LEDGER_VERSION), (0, 0))  # 0: a dump
    if not is_marked or header[18:20] not in (JOURNAL_VERSIONS, WAL_VERSIONS):
        raise _malformed("its header is not that of a ledger")
    if not is_ledger:
        raise _malformed("its schema is not that of a ledger")
    is_usual = all(header.startswith(value, at) for at, value in _USUAL_HEADER.items())
    if not is_usual or page_count * PAGE_BYTES != size_bytes:
        _check_integrity(connection)


def _check_integrity(connection: sqlite3.Connection) -> None:
    if problem := integrity_problem(connection):
        raise _malformed(problem)


def _is_intact(path: Path) -> bool:
    """Return whether the file, without its journal, has a sound structure and only valid blocks."""
    with ignoring_damage(), closing(_connect(path, "immutable")) as connection:
        _check_format(connection, path)
        _check_integrity(connection)
        return all(_is_block(*row) for row in connection.execute("SELECT id, data FROM blocks"))
    return False


def _is_block(id: object, data: object) -> bool:
    return type(data) is bytes and block_id(data) == id


def _is_hot(journal: Path) -> bool:
    """Return whether SQLite would roll back from this journal, whose header it writes last."""
    if not has_content(journal):
        return False
    with open(journal, "rb") as file:
        return file.read(1) != b"\0"


def _journal_of(path: Path) -> Path:
    return Path(f"{path}-journal")


def _malformed(reason: str) -> sqlite3.DatabaseError:
    error = sqlite3.DatabaseError(reason)
    error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    return error
