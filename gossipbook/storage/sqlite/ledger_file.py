"""The on-disk ledger: blocks by hash, in the SQLite file ``STORE.ledger``.

The ledger is separate from the store file, so it does not slow down the store's start-up check,
repairs or writes of votes. The store's lock covers the ledger too. The ledger is not tied to one
network and survives a continuation, because a block is used only if a checkpoint leads to the
block's hash.

The file is created by the first write. A corrupt file is copied to ``STORE.ledger.damaged-N``, and
replaced by a file with every intact block (``ledger_salvage.py``).
"""

import errno
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, TypeVar

import trio

from gossipbook.errors import StoreError
from gossipbook.ledger.tree import LedgerBlock, block_id
from gossipbook.storage.sqlite.files import READ_ERRORS, connect, is_damage, rename, set_aside
from gossipbook.storage.sqlite.ledger_salvage import PAGE_BYTES, salvage_blocks
from gossipbook.storage.sqlite.worker import Worker
from gossipbook.util.disk import sync_folder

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

_CONSTANT_HEADER = {
    16: PAGE_BYTES.to_bytes(2, "big") + b"\1\1\0",  # a rollback journal, and no reserved bytes
    52: bytes(4),  # no auto-vacuum
    60: LEDGER_VERSION.to_bytes(4, "big") + bytes(4) + APPLICATION_ID.to_bytes(4, "big"),
}
"""The bytes that a ledger's SQLite header must have, by offset. With other values SQLite would
refuse every write, or overwrite pages in use.
"""

T = TypeVar("T")


def ledger_path(store: Path) -> Path:
    """Return the path of a store's ledger."""
    return Path(f"{store}.ledger")


class LedgerFile:
    """Blocking access to a ledger file. With ``repairs=False``, corruption is only reported.

    Its methods raise StoreError if the disk fails.
    """

    def __init__(self, path: Path, *, repairs: bool = True) -> None:
        self.path = path
        self.damage: list[str] = []
        """Descriptions of the corruption found so far."""
        self._repairs = repairs
        self._connection: sqlite3.Connection | None = None
        self._is_checked = False
        self._is_expected = False  # whether a missing file means lost data
        self._copy: Path | None = None  # the backup of the corrupt file, until a repair succeeds

    def close(self) -> None:
        """Close the file. The next call opens it again."""
        if self._connection is not None:
            with suppress(sqlite3.Error):
                self._connection.close()
            self._connection = None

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

    def _exists(self) -> bool:
        try:
            if self.path.exists():
                return True
        except OSError as error:
            raise StoreError(f"{self.path}: {error}") from error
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
            (verdict,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
            if verdict != b"ok":
                raise _malformed(verdict.decode(errors="replace"))
            self._is_checked = True
        return None

    def _put(
        self, blocks: Sequence[LedgerBlock], drop_before_ms: int, connection: sqlite3.Connection
    ) -> None:
        _write(connection, blocks, drop_before_ms)
        # A commit is durable once the journal's deletion is. SQLite would not sync that if nothing
        # has changed, as when a write is repeated after a crash or after this very sync has failed.
        sync_folder(self.path.parent)

    def _run(self, work: Callable[[sqlite3.Connection], T]) -> T | None:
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
            raise StoreError(f"{self.path}: {error}") from error

    def _open(self) -> sqlite3.Connection:
        if self._connection is None:
            if not self.path.exists():
                self._replace(())
            self._is_expected = True
            self._connection = _connect(self.path)
            _check_format(self._connection, self.path, is_owner=self._repairs)
        return self._connection

    def _repair(self, problem: str) -> None:
        """Back up the corrupt ledger file, and replace it with a new one that holds its intact
        blocks.
        """
        try:
            # Filling the disk at each attempt would make the store's writes fail, too.
            needed_bytes = (1 if self._copy else 2) * self.path.stat().st_size
            if shutil.disk_usage(self.path.parent).free < needed_bytes:
                raise OSError(errno.ENOSPC, f"its repair needs {needed_bytes:,} free bytes")
            self._copy = self._copy or set_aside(self.path)
            self._replace(salvage_blocks(self.path))
        except (sqlite3.Error, OSError):
            if problem not in self.damage:
                self.damage.append(problem)
            raise
        self.damage.append(f"{problem}; it was kept as it was found: {self._copy}")
        self._copy = None

    def _replace(self, blocks: Iterable[LedgerBlock]) -> None:
        """Write a ledger with these blocks under a temporary name, and rename it."""
        fresh = Path(f"{self.path}.new")
        try:
            _remove(fresh)
            with closing(_connect(fresh)) as connection:
                connection.executescript(SCHEMA)
                _write(connection, blocks, 0)
            _journal_of(self.path).unlink(missing_ok=True)  # it would be applied to the new file
            rename(fresh, self.path)
        except (sqlite3.Error, OSError):
            with suppress(OSError):
                _remove(fresh)
            raise


class SqliteLedger:
    """Asynchronous access to a ``LedgerFile``, through its own worker thread."""

    def __init__(self, file: LedgerFile) -> None:
        self.file = file
        self.damage = file.damage
        self._worker = Worker()
        self._lock = trio.Lock()
        self._is_used = False
        self._is_closed = False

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
        self._worker.end()

    async def _run(self, work: Callable[[], T]) -> T:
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
    connection: sqlite3.Connection, blocks: Iterable[LedgerBlock], drop_before_ms: int
) -> None:
    connection.execute("BEGIN IMMEDIATE")
    connection.executemany(_INSERT, blocks)
    if drop_before_ms:
        connection.execute("DELETE FROM blocks WHERE time_ms < ?", (drop_before_ms,))
    connection.execute("COMMIT")


def _connect(path: Path) -> sqlite3.Connection:
    connection = connect(path, check_same_thread=False)
    try:
        connection.text_factory = bytes  # a corrupt type byte must not become a decoding error
        for setting in (
            "synchronous = FULL",
            "trusted_schema = OFF",
            "cell_size_check = ON",
            "cache_size = -256",
        ):
            connection.execute(f"PRAGMA {setting}")
    except BaseException:
        connection.close()
        raise
    return connection


def _check_format(connection: sqlite3.Connection, path: Path, *, is_owner: bool) -> None:
    """Raise sqlite3.DatabaseError unless the file has a ledger's header and schema. The file size
    is checked only if ``is_owner`` is true, because otherwise another process may be writing to the
    file.
    """
    schema = _schema_of(connection)  # first, since reading rolls an interrupted write back
    with open(path, "rb") as file:
        header = file.read(100)
    if any(not header.startswith(value, at) for at, value in _CONSTANT_HEADER.items()):
        raise _malformed("its header is not that of a ledger")
    if schema != _expected_schema():
        raise _malformed("its schema is not that of a ledger")
    (page_count,) = connection.execute("PRAGMA page_count").fetchone()
    if is_owner and page_count * PAGE_BYTES != path.stat().st_size:
        raise _malformed("the file size does not match the header")


def _schema_of(connection: sqlite3.Connection) -> list[Any]:
    return connection.execute("SELECT * FROM sqlite_master ORDER BY name").fetchall()


@cache
def _expected_schema() -> list[Any]:
    with closing(connect(":memory:")) as connection:
        connection.text_factory = bytes
        connection.executescript(SCHEMA)
        return _schema_of(connection)


def _journal_of(path: Path) -> Path:
    return Path(f"{path}-journal")


def _remove(path: Path) -> None:
    for file in (_journal_of(path), path):
        file.unlink(missing_ok=True)


def _malformed(reason: str) -> sqlite3.DatabaseError:
    error = sqlite3.DatabaseError(reason)
    error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    return error
