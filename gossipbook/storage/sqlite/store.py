"""A peer's logs on disk: when they are written, and what happens when that fails.

``SqliteStore`` names a file. While a peer has it open, a thread of its own reads and writes it
(``log_file.py``). A write is one transaction, on disk when ``write`` returns.

When a write fails, what matters is whether any of it may be there after a crash::

    error before COMMIT --> ROLLBACK -------------------------> rolled back: the seq is free
    error in COMMIT, or --> close, open, look --- not there --> rolled back
    in the ROLLBACK                  |    '------ there ------> synced again: it stands
                                     '----------- no answer --> undecided: look again later

After an error in a sync, what can be read need not be on the disk, and a later sync does not bring
it there. So all of it is written to the main file before anything new follows it.

An own entry whose outcome is undecided blocks its seq: it is never signed anew before the file has
been read.
"""

from __future__ import annotations

import errno
import logging
import os
import sqlite3
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path
from typing import Literal

import trio

from gossipbook.continuation.migration import follow, is_same_market
from gossipbook.errors import StoreError, UsageError, WriteRolledBack, WriteUndecided
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.member_names import remember_names
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.files import absolute
from gossipbook.storage.sqlite.ledger_file import LedgerFile, SqliteLedger, ledger_path
from gossipbook.storage.sqlite.reader import OtherNetwork
from gossipbook.storage.sqlite.worker import Worker

log = logging.getLogger("gossipbook.storage")


class SqliteStore:
    """The logs of one peer in an SQLite file, which is created if it is missing. The ledger is
    kept beside it, in ``PATH.ledger``.

    - ``keep``: "recent" deletes the history that the peer has pruned. "all" keeps everything in the
      file, for tapes and audits, but not in memory.
    - ``checkpoint``: as for ``open_peer``, if the network goes on with witnesses that the file does
      not know.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        keep: Literal["recent", "all"] = "recent",
        checkpoint: str | None = None,
    ) -> None:
        if keep not in ("recent", "all"):
            raise UsageError(f'keep={keep!r}; write "recent" or "all"')
        self.path = Path(path)
        self.keep = keep
        self.checkpoint = checkpoint

    def __repr__(self) -> str:
        return f"SqliteStore({str(self.path)!r})"

    @asynccontextmanager
    async def open(self, genesis: Genesis, peer_id: PeerId) -> AsyncIterator[OpenSqliteStore]:
        """Lock, check and read the file; keep it until the end of the block.

        Raises StoreError if it is in use, is another network's or peer's, was written by a newer
        version, or cannot be read.
        """
        worker = Worker()
        opened = OpenSqliteStore(self, genesis.origin, peer_id, worker)
        try:
            await worker.run(opened.open)
            await worker.run(partial(remember_names, opened._path, genesis.names))
            yield opened
        finally:
            await opened.ledger.aclose()
            if worker.is_inherited:
                opened.close()  # in a forked child this leaves the file and the lock alone
            else:
                with trio.CancelScope(shield=True):
                    await worker.run(opened.close)
            worker.end()


class OpenSqliteStore:
    """A ``SqliteStore`` in use."""

    def __init__(
        self, store: SqliteStore, genesis: Genesis, peer_id: PeerId, worker: Worker
    ) -> None:
        self._path = absolute(store.path)
        self._keep_all = store.keep == "all"
        self._is_vouched = store.checkpoint is not None
        self.genesis = genesis
        """The network that the file belongs to."""
        self._peer_id = peer_id
        self._file: LogFile | None = None
        self._worker = worker
        self._begins_with: Checkpoint | None = None  # the checkpoint of the latest write, if any
        self._is_durable = True  # whether all that can be read is on disk
        self.stored = StoredState()
        self.ledger = SqliteLedger(LedgerFile(ledger_path(self._path)))

    def open(self) -> None:
        """Open the file and read it all. Blocks."""
        self._file = self._log_file()
        try:
            self.stored = self._file.load()
        except OtherNetwork as error:
            self.close()
            if error.held is None or not is_same_market(error.held, self.genesis):
                raise
            damage = self._move(error.held)
            self.open()
            self.stored.damage[:0] = damage
            return
        try:  # what a killed process wrote and did not sync can be read, too
            self._file.make_durable()
            prunes_archive = not self._keep_all and self._file.has_archive()
        except sqlite3.Error as error:
            raise StoreError(f"{self._path} cannot be synced: {error}; see to the disk") from error
        if _names_blocks(self.stored.checkpoint):
            self.ledger.file.expect()
        if prunes_archive:
            log.warning(
                '%s holds an archive, which keep="recent" deletes at the next checkpoint; to keep '
                'it, restart with keep="all" (--keep all)',
                self._path,
            )
        for what in self.stored.damage:
            log.warning("%s: %s", self._path, what)

    def _move(self, held: Genesis) -> list[str]:
        """Handle the file of an earlier or a later network: bring it into ours, or go on in its
        own. Returns the damage that was repaired in the earlier network's file."""
        if held.follows(self.genesis.network_id):
            self.genesis = held
            return []
        with closing(LogFile(self._path, held, self._peer_id)) as file:
            stored = file.load()
            for what in stored.damage:
                log.warning("%s: %s", self._path, what)
            moved = follow(held, stored, self._peer_id, self.genesis, is_vouched=self._is_vouched)
            with closing(self.ledger.file) as ledger:
                ledger.put(moved.blocks)
            try:
                file.go_on(self.genesis, moved.write)
            except (sqlite3.Error, OSError) as error:
                raise StoreError(f"{self._path} cannot go on: {error}; see to the disk") from error
        log.warning("%s goes on in %r; what it held is kept beside it", self._path, held.name)
        return stored.damage

    def _log_file(self) -> LogFile:
        return LogFile(self._path, self.genesis, self._peer_id, keep_all=self._keep_all)

    def close(self) -> None:
        """Close and unlock the file. Blocks."""
        if self._file is not None:
            self._file.close()
            self._file = None

    async def write(self, write: Write) -> None:
        """Write this; it is on disk when the call returns. Raises WriteRolledBack,
        WriteUndecided."""
        if _names_blocks(write.checkpoint):
            # After state sync: so that the next start does not take the file for deleted.
            with suppress(StoreError):
                await self.ledger.create()
        await self._worker.run(partial(self._write, write))

    async def was_written(self, entries: Sequence[Entry]) -> bool:
        """After WriteUndecided: whether the write stands, and is on disk. Raises WriteUndecided."""
        return await self._worker.run(partial(self._look, entries))

    async def go_on(self, genesis: Genesis, write: Write) -> None:
        """Begin another network with this write; the old file is archived. Raises WriteRolledBack:
        then call it again."""
        await self._worker.run(partial(self._go_on, genesis, write))

    def _go_on(self, genesis: Genesis, write: Write) -> None:
        try:
            if self._file is None:
                self.open()
            if self.genesis.network_id != genesis.network_id:
                assert self._file is not None
                self._file.go_on(genesis, write)
                self.close()
                self.genesis = genesis
                self.open()
        except (sqlite3.Error, OSError, StoreError) as error:
            self.close()
            raise WriteRolledBack(f"{self._path}: {error}") from error

    def _write(self, write: Write) -> None:
        if self._file is None:
            self._reopen()
        assert self._file is not None
        self._begins_with = write.checkpoint
        try:
            self._make_durable()
            self._file.append(write)
        except (sqlite3.Error, OSError, StoreError) as error:
            log.error("%s: a write failed: %s", self._path, error)
            reason = f"{self._path}: {error}; {_remedy(error)}"
            if not self._file.roll_back() and self._look(write.entries):
                return
            raise WriteRolledBack(reason) from error

    def _look(self, entries: Sequence[Entry]) -> bool:
        """Open the file anew and see whether the entries are in it."""
        self._reopen()
        assert self._file is not None
        if not entries:
            return False  # proofs and addresses are written again without harm
        try:
            found = self._file.holds(entries[-1], self._begins_with)
            if found:
                self._make_durable()
        except sqlite3.Error as error:
            self.close()
            raise WriteUndecided(f"{self._path} cannot be read: {error}") from error
        return found

    def _make_durable(self) -> None:
        if not self._is_durable:
            assert self._file is not None
            self._file.make_durable()
            self._is_durable = True

    def _reopen(self) -> None:
        """Open and read the file anew, without trusting what this process remembers."""
        self.close()
        self._is_durable = False
        try:
            if not self._path.exists():  # a new one would know nothing of the old one's seqs
                raise StoreError("it is gone; put it back")
            self._file = self._log_file()
            if damage := self._file.read().damage:  # this process may know more than what is left
                raise StoreError(f"{damage[0]}; start the peer anew, which mends it")
            self._file.load()
        except (StoreError, OSError, sqlite3.Error) as error:
            self.close()
            raise WriteUndecided(f"{self._path} cannot be opened again: {error}") from error


def _names_blocks(checkpoint: Checkpoint | None) -> bool:
    """Return whether a store that begins with this checkpoint has a ledger file."""
    extension = checkpoint.extension if checkpoint else None
    return extension is not None and any(ledger.roots for ledger in extension.ledgers)


def _remedy(error: Exception) -> str:
    code = getattr(error, "sqlite_errorcode", 0)
    if code == sqlite3.SQLITE_FULL or getattr(error, "errno", 0) == errno.ENOSPC:
        return "make room on the disk and submit again"
    return "see to the disk and submit again"
