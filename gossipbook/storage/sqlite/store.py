"""The asynchronous SQLite store, and its recovery from failed writes.

While a peer has a ``SqliteStore`` open, a worker thread reads and writes the file
(``database.py``). Each write is one transaction, and is durable when ``write`` returns.

After a failed write, the store determines whether the write would survive a crash::

    error before COMMIT --> ROLLBACK -----------------------> rolled back: the seq is free
    error in COMMIT, or --> reopen and read --- absent -----> rolled back
    in the ROLLBACK               |    '------- present ----> synced again: committed
                                  '------------ unreadable -> undecided: check again later

After a failed sync, readable data may not be on disk, and a later sync does not put it there. The
write-ahead log is therefore moved into the main file before the next write.

An own entry with an undecided outcome blocks its sequence number: no other entry is signed with
that number until the file has been read.

A write goes to the write-ahead log. SQLite moves that into the main file only every 1,000 pages and
when it closes, which a kill prevents. Users copy or mount the one file that they have named, so the
store also does it ``MAIN_FILE_LAG_S`` after the first write that the main file lacks.
"""

from __future__ import annotations

import logging
import os
import sqlite3
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import trio

from gossipbook.errors import StoreError, UsageError, WriteRolledBack, WriteUndecided
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.replica.stored import PagedState, StoredState, Write, without_pruned
from gossipbook.storage.environment import NO_ROOM, condition_of, explain
from gossipbook.storage.interface import StoreAbilities
from gossipbook.storage.lineage import is_same_lineage, migrated
from gossipbook.storage.member_names import save_names
from gossipbook.storage.sqlite.cache_file import CacheFile
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.files import absolute, ledger_path
from gossipbook.storage.sqlite.reader import OtherNetwork
from gossipbook.storage.sqlite.schema import AuthorRow
from gossipbook.storage.sqlite.snapshot import is_being_copied
from gossipbook.storage.sqlite.worker import Worker
from gossipbook.util.plain import plain_arguments
from gossipbook.util.trio_only import require_trio

if TYPE_CHECKING:
    from gossipbook.finality.continuation.losses import Losses
    from gossipbook.replica.checkpoint import Checkpoint
    from gossipbook.storage.sqlite.ledger_file import SqliteLedger

log = logging.getLogger("gossipbook.storage")

MAIN_FILE_LAG_S = 2.0
"""How long a write stays only in the write-ahead log. Each update costs three more syncs."""


@plain_arguments
class SqliteStore:
    """A store for one peer's logs in an SQLite file, which is created if it is missing. The ledger
    is in ``PATH.ledger``.

    - ``keep``: "recent" deletes the history that the peer has pruned. "all" keeps everything in the
      file, for tapes and audits, but not in memory. The file records the choice, which holds until
      you give the other one. A new file keeps "recent".
    - ``checkpoint``: as for ``open_peer``; needed if the network was continued with witnesses that
      are unknown to this store.
    """

    abilities = StoreAbilities(is_file=True, needs_no_tasks=True, has_cache=True)
    """What a peer may assume of this class. A subclass declares its own."""

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        keep: Literal["recent", "all"] | None = None,
        checkpoint: str | None = None,
    ) -> None:
        if keep not in ("recent", "all", None):
            raise UsageError(f'keep={keep!r}; write "recent" or "all"')
        self.path = Path(path)
        """The path of the SQLite file."""
        self.keep = keep
        self.checkpoint = checkpoint

    def __repr__(self) -> str:
        return f"SqliteStore({str(self.path)!r})"

    @asynccontextmanager
    async def open(
        self, genesis: Genesis, peer_id: PeerId, *, for_peer: bool = False
    ) -> AsyncIterator[OpenSqliteStore]:
        """Lock, verify and load the file, and keep it open for the duration of the ``async with``
        block. ``for_peer`` reads the cache too, and packs old entries, which only a peer can use.

        Raises StoreError if it is in use, belongs to another network or peer, was written by a
        newer version, or cannot be read.
        """
        require_trio("SqliteStore.open", "pass the store to gossipbook.aio.open_peer")
        worker = Worker()
        opened = OpenSqliteStore(self, genesis.origin, peer_id, worker, for_peer=for_peer)
        try:
            await worker.run(opened.open)
            await worker.run(partial(save_names, opened._path, genesis.names))
            yield opened
        finally:
            try:
                await opened.aclose()
            except KeyboardInterrupt:  # which no shield holds back; the lock must still be released
                await opened.aclose()
                raise
            finally:
                worker.end()


class OpenSqliteStore:
    """A ``SqliteStore`` in use."""

    def __init__(
        self,
        store: SqliteStore,
        genesis: Genesis,
        peer_id: PeerId,
        worker: Worker,
        *,
        for_peer: bool,
    ) -> None:
        self._path = absolute(store.path)
        self._keep = store.keep
        self.cache = CacheFile(self._path, genesis.network_id, peer_id) if for_peer else None
        self._has_trusted_checkpoint = store.checkpoint is not None
        self.genesis = genesis
        """The network that the file belongs to."""
        self._peer_id = peer_id
        self._file: LogFile | None = None
        self._worker = worker
        self._written_checkpoint: Checkpoint | None = None  # of the latest write, if any
        self._is_durable = True  # whether all readable data is on disk
        self._continuation_losses: Losses | None = None  # which ``open_peer`` reports
        self.stored = StoredState()
        self._is_closed = False

    @cached_property
    def ledger(self) -> SqliteLedger:
        """The ledger in ``PATH.ledger``."""
        # lazy: only a peer with witnesses asks for it, at its opening
        from gossipbook.storage.sqlite.ledger_file import LedgerFile, SqliteLedger

        return SqliteLedger(LedgerFile(ledger_path(self._path)), is_closed=self._is_closed)

    def open(self) -> None:
        """Open and load the file. This is a blocking call."""
        lacks_store = os.path.exists(ledger_path(self._path)) and not os.path.exists(self._path)
        self._file = self._log_file()
        if lacks_store:
            log.warning(
                "%s has no store: its trades cannot be read until this peer has caught up with "
                "another. If there is none, restore %s from the same backup",
                ledger_path(self._path),
                self._path,
            )
        try:
            self.stored = self._load(self._file)
        except OtherNetwork as error:
            self.close()
            if error.held is None or not is_same_lineage(error.held, self.genesis):
                raise
            damage = self._reconcile_network(error.held)
            self.open()
            self.stored.damage[:0] = damage
            return
        try:  # a killed process may have left readable data unsynced
            self._file.make_durable()
            self._file.record_keep()
            prunes_archive = not self._file.keeps_all and self._file.has_archive()
        except sqlite3.Error as error:
            raise StoreError(f"{self._path} cannot be synced: {explain(error)}") from error
        if references_blocks(self.stored.checkpoint):
            self.ledger.file.expect()
        if prunes_archive:
            log.warning(
                '%s holds an archive, which keep="recent" deletes at the next checkpoint; to keep '
                'it, restart with keep="all" (--keep all)',
                self._path,
            )
        for problem in self.stored.damage:
            log.warning("%s: %s", self._path, problem)

    def _load(self, file: LogFile) -> StoredState:
        """Load the file, with the help of its cache if that fits. A useless cache is deleted."""
        if self.cache is None:
            return file.load()
        stored = file.load(packs=True, cached=self.cache.read())
        if not isinstance(stored, PagedState) or stored.summary is None:
            self.cache.discard()
        return stored

    def logs(self) -> list[AuthorRow]:
        """Return the logs that the file is known to have, without blocking."""
        file = self._file
        return [] if file is None else file.logs()

    def _reconcile_network(self, held: Genesis) -> list[str]:
        """Resolve a mismatch between the file's network, ``held``, and the requested network.

        If ``held`` is a continuation of the requested network, use ``held``. Otherwise migrate the
        file to the requested network. Return descriptions of any corruption that was repaired
        before the migration.
        """
        if held.follows(self.genesis.network_id):
            self.genesis = held
            return []
        with closing(LogFile(self._path, held, self._peer_id)) as file:
            stored = file.load(packs=True)
            for problem in stored.damage:
                log.warning("%s: %s", self._path, problem)
            moved = migrated(
                held,
                stored,
                self._peer_id,
                self.genesis,
                has_certificate=self._has_trusted_checkpoint,
            )
            with closing(self.ledger.file) as ledger:
                ledger.put(moved.blocks)
            try:
                file.go_on(self.genesis, moved.write)
            except (sqlite3.Error, OSError) as error:
                raise StoreError(
                    f"{self._path} cannot be migrated to the next network: {explain(error)}"
                ) from error
        self._continuation_losses = moved.losses
        log.warning(
            "%s was migrated to the continuation of %r; its previous content is kept in a copy",
            self._path,
            held.name,
        )
        return stored.damage

    def _log_file(self) -> LogFile:
        return LogFile(self._path, self.genesis, self._peer_id, keep=self._keep)

    async def aclose(self) -> None:
        """Close the ledger and the file. This method cannot be cancelled, and can be repeated."""
        self._is_closed = True
        if "ledger" in vars(self):
            await self.ledger.aclose()
        if self._worker.is_inherited:
            self.close()  # in a forked child this leaves the file and the lock alone
        else:
            with trio.CancelScope(shield=True):
                await self._worker.run(self.close)

    def close(self) -> None:
        """Close and unlock the file. This is a blocking call."""
        if self._file is not None:
            self._file.close()
            self._file = None

    async def write(self, write: Write) -> None:
        """Persist the write durably. Raises WriteRolledBack or WriteUndecided."""
        if references_blocks(write.checkpoint):
            # After state sync, create the file so that the next start does not report it missing.
            with suppress(StoreError):
                await self.ledger.create()
        await self._worker.run(partial(self._write, write))
        self.stored = without_pruned(self.stored, write)

    async def was_written(self, entries: Sequence[Entry]) -> bool:
        """Return whether a write that raised WriteUndecided is durable. Raises WriteUndecided again
        if the outcome is still unknown.
        """
        return await self._worker.run(partial(self._check_written, entries))

    async def go_on(self, genesis: Genesis, write: Write) -> None:
        """Keep a copy of the file, and switch to the continued network ``genesis``, starting with
        ``write``. Raises WriteRolledBack; the call can then be repeated.
        """
        await self._worker.run(partial(self._switch_network, genesis, write))

    def _switch_network(self, genesis: Genesis, write: Write) -> None:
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
        self._written_checkpoint = write.checkpoint
        self._worker.defer(self._update_main_file, delay_s=MAIN_FILE_LAG_S)
        try:
            self._make_durable()
            self._file.append(write)
        except (sqlite3.Error, OSError, StoreError) as error:
            reason = f"{self._path}: {error}; {_remedy(error)}"
            if not self._file.roll_back() and self._check_written(write.entries):
                log.error("%s: a write failed, but was recovered: %s", self._path, error)
                return
            raise WriteRolledBack(reason) from error

    def _update_main_file(self) -> None:
        """Copy the write-ahead log into the main file, or try again later."""
        if self._file is not None and (is_being_copied(self._path) or not self._file.copy_log()):
            self._worker.defer(self._update_main_file, delay_s=MAIN_FILE_LAG_S)

    def _check_written(self, entries: Sequence[Entry]) -> bool:
        """Reopen the file, and return whether the entries are durably stored."""
        self._reopen()
        assert self._file is not None
        if not entries:
            return False  # repeating a write without entries is harmless
        try:
            found = self._file.holds(entries[-1], self._written_checkpoint)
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
        """Reopen and reload the file, discarding all cached state. Raises WriteUndecided."""
        self.close()
        self._is_durable = False
        try:
            if not self._path.exists():  # a new file would let sequence numbers be reused
                raise StoreError("the store file is missing; restore it")
            self._file = self._log_file()
            # The replica in memory may be ahead of a repaired file.
            if damage := self._file.read(packs=True).damage:
                raise StoreError(f"{damage[0]}; restart the peer to repair the store")
            self._file.load(packs=True)
        except (StoreError, OSError, sqlite3.Error) as error:
            self.close()
            raise WriteUndecided(f"{self._path} cannot be opened again: {error}") from error


def references_blocks(checkpoint: Checkpoint | None) -> bool:
    """Return whether the checkpoint refers to ledger blocks. If so, a ledger file must exist."""
    extension = checkpoint.extension if checkpoint else None
    return extension is not None and any(ledger.roots for ledger in extension.ledgers)


def _remedy(error: Exception) -> str:
    condition = condition_of(error)
    if condition is NO_ROOM:
        return "make room on the disk and submit again"
    return f"{condition.remedy if condition else 'check the disk'} and submit again"
