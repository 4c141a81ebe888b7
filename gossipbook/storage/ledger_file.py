"""The ledger on disk: blocks by hash, in the SQLite file ``STORE.ledger``.

It is a file of its own so that the store's start-up check and repair do not grow with it, and its
writes do not delay votes. The store's lock covers it. It belongs to no network, since a block
counts only if a checkpoint leads to its hash, and so it outlasts ``continue``.

The file is created by the first write. A malformed file is copied to ``STORE.ledger.damaged-N``,
and replaced by one with every block that can still be read.
"""

import sqlite3
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

import trio

from gossipbook.errors import StoreError
from gossipbook.ledger.tree import LedgerBlock, block_id
from gossipbook.storage.files import READ_ERRORS, connect, is_damage, rename, set_aside
from gossipbook.storage.salvage import salvage_rows
from gossipbook.storage.worker import Worker

APPLICATION_ID = 0x67626C31
LEDGER_VERSION = 1

SCHEMA = f"""
BEGIN;
CREATE TABLE blocks (id BLOB NOT NULL UNIQUE, time_ms INTEGER NOT NULL, data BLOB NOT NULL);
CREATE INDEX blocks_by_time ON blocks (time_ms);
PRAGMA application_id = {APPLICATION_ID};
PRAGMA user_version = {LEDGER_VERSION};
COMMIT;
"""

T = TypeVar("T")


def ledger_path(store: Path) -> Path:
    """Return the path of a store's ledger."""
    return Path(f"{store}.ledger")


class LedgerFile:
    """Blocking access to a ledger file. With ``repairs=False`` damage is only reported.

    Its methods raise StoreError if the disk fails.
    """

    def __init__(self, path: Path, *, repairs: bool = True) -> None:
        self.path = path
        self.damage: list[str] = []
        """What was found damaged, in words."""
        self._repairs = repairs
        self._connection: sqlite3.Connection | None = None
        self._is_checked = False

    def close(self) -> None:
        """Close the file. The next call opens it again."""
        if self._connection is not None:
            with suppress(sqlite3.Error):
                self._connection.close()
            self._connection = None

    def get(self, id: bytes) -> bytes | None:
        """Return what is stored under this id, unverified; None if nothing is."""
        if self._connection is None and not self.path.exists():
            return None
        return self._run(partial(self._get, id))

    def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        """Add these blocks durably, and delete those with an earlier time than
        ``drop_before_ms``."""
        if blocks or self.path.exists():
            self._run(partial(_write, blocks, drop_before_ms))

    def _get(self, id: bytes, connection: sqlite3.Connection) -> bytes | None:
        row = connection.execute("SELECT data FROM blocks WHERE id = ?", (id,)).fetchone()
        if row is not None:
            return row[0] if type(row[0]) is bytes else b""
        if not self._is_checked:  # a corrupt index hides blocks without any error
            self._is_checked = True
            (verdict,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
            if verdict != b"ok":
                raise _malformed(verdict.decode(errors="replace"))
        return None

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
            self.damage.append(f"{problem}; it was kept as it was found: {self._repair()}")
            return work(self._open())
        except (*READ_ERRORS, sqlite3.Error, OSError) as error:
            self.close()  # which rolls back
            raise StoreError(f"{self.path}: {error}") from error

    def _open(self) -> sqlite3.Connection:
        if self._connection is None:
            if not self.path.exists():
                self._put_in_place(self._create())
            self._connection = _connect(self.path)
            found = [
                self._connection.execute(f"PRAGMA {name}").fetchone()[0]
                for name in ("application_id", "user_version")
            ]
            if found != [APPLICATION_ID, LEDGER_VERSION]:
                raise _malformed("its header is not that of a ledger")
        return self._connection

    def _create(self) -> Path:
        """Create an empty ledger under a temporary name."""
        fresh = Path(f"{self.path}.new")
        for leftover in (Path(f"{fresh}-journal"), fresh):
            leftover.unlink(missing_ok=True)
        with closing(_connect(fresh)) as connection:
            connection.executescript(SCHEMA)
        return fresh

    def _put_in_place(self, fresh: Path) -> None:
        Path(f"{self.path}-journal").unlink(missing_ok=True)  # it would be applied to the new file
        rename(fresh, self.path)

    def _repair(self) -> Path:
        """Replace the file by one with its readable blocks, and return the path of its copy."""
        fresh = self._create()
        with closing(_connect(fresh)) as target, closing(_connect_damaged(self.path)) as source:
            target.execute("BEGIN IMMEDIATE")
            for row in salvage_rows(source, "blocks"):
                match row:
                    case [_, int(time_ms), bytes(data)]:  # the id may be what is corrupt
                        target.execute(_INSERT, (block_id(data), time_ms, data))
            target.execute("COMMIT")
            kept = set_aside(self.path, source)
        self._put_in_place(fresh)
        return kept


class SqliteLedger:
    """A ``LedgerFile`` for a running peer, with a thread of its own."""

    def __init__(self, file: LedgerFile) -> None:
        self.file = file
        self.damage = file.damage
        self._worker = Worker()
        self._lock = trio.Lock()

    async def get(self, id: bytes) -> bytes | None:
        """Return what is stored under this id, or None. Raises StoreError."""
        async with self._lock:
            return await self._worker.run(partial(self.file.get, id))

    async def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        """Add these blocks durably, and apply retention. Raises StoreError."""
        async with self._lock:
            await self._worker.run(partial(self.file.put, blocks, drop_before_ms=drop_before_ms))

    def end(self) -> None:
        """End the thread."""
        self._worker.end()


_INSERT = (
    "INSERT INTO blocks VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE "
    "SET time_ms = excluded.time_ms, data = excluded.data WHERE data IS NOT excluded.data"
)


def _write(
    blocks: Sequence[LedgerBlock], drop_before_ms: int, connection: sqlite3.Connection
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
        # With a rollback journal, a commit is durable only once the journal's deletion is.
        for setting in ("synchronous = EXTRA", "trusted_schema = OFF", "cache_size = -256"):
            connection.execute(f"PRAGMA {setting}")
    except BaseException:
        connection.close()
        raise
    return connection


def _connect_damaged(path: Path) -> sqlite3.Connection:
    """Open a file that SQLite may refuse. Reading then yields what it can, perhaps nothing."""
    connection = sqlite3.connect(path, timeout=0)
    connection.text_factory = bytes
    with suppress(*READ_ERRORS):
        connection.execute("PRAGMA writable_schema = ON")  # tolerates missing pages
    return connection


def _malformed(reason: str) -> sqlite3.DatabaseError:
    error = sqlite3.DatabaseError(reason)
    error.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    return error
