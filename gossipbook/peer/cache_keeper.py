"""A store's cache (``storage/sqlite/cache_file.py``): ``open_peer`` loads the store packed, starts
from the cache, and releases the store's entries. The cache is then updated in the background.

Corrupt memory must not outlive a restart. So a segment that was cut from the live engine is matched
once more before it is cached, and any doubt about the books discards the cache.

A start matches the summary's live commands and all later ones. A closing peer leaves few of either,
so that a job which runs briefly and often pays for no matching.

The check and the encoding run in short steps, with pauses between them. The file is written
in a thread of its own, so no ``submit`` waits for it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from functools import partial
from math import inf
from typing import TYPE_CHECKING, cast

import trio

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.ids import LogId
from gossipbook.peer.driver import Driver
from gossipbook.replica.market import ReplicaSettings
from gossipbook.replica.packed.packer import Packer
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import PagedState, StoredState
from gossipbook.storage.interface import OpenStore, Store, abilities_of
from gossipbook.storage.memory import MemoryStore
from gossipbook.storage.restoring import restored_for_peer
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.threads import in_thread

if TYPE_CHECKING:
    from gossipbook.storage.sqlite.store import OpenSqliteStore, SqliteStore


REVIEW_S = 1.0
"""The least interval between two looks at the replica."""

WRITE_GAP_S = 60.0
"""The least interval between two writes of a running peer."""

STALE_SHARE = 32
"""The file is written once a start would have to replay one in this many commands."""

STORE_WAIT_S = 1.0
"""The time that the store gets to write the entries of a summary, once they are due."""

TURN_S = 0.002
PAUSE_FACTOR = 4
"""After each turn of work, the task pauses for this many times as long."""

CLOSING_COMMANDS = 100_000
"""A closing peer checks at most this many commands. With more, it leaves the cache as it is."""


def open_for_peer(
    store: Store, genesis: Genesis, peer_id: PeerId
) -> AbstractAsyncContextManager[OpenStore]:
    """Open a store, with its cache if it has one."""
    if abilities_of(store).has_cache:
        return cast("SqliteStore", store).open(genesis, peer_id, for_peer=True)
    return store.open(genesis, peer_id)


async def restore_from_cache(
    genesis: Genesis, stored: StoredState, settings: ReplicaSettings | None, owner: PeerId
) -> Replica | None:
    """Restore a store from its cache while the event loop runs; return None for any other. The
    transport must not be open yet, or it would accept links on which nothing answers.

    A full replay blocks the loop behind an open transport instead. It takes so long that a
    neighbour whose dials were refused meanwhile would back off, and its ``submit`` could time out.
    """
    if not isinstance(stored, PagedState) or stored.summary is None or is_virtual_time():
        return None
    replay = partial(restored_for_peer, genesis, stored, settings, owner)
    return await in_thread(replay, trio.from_thread.check_cancelled, abandon_on_cancel=True)


def release_entries(store: Store, opened: OpenStore, *, is_temporary: bool) -> None:
    """Keep a store from holding the entries that the replica packs, if it need not."""
    if isinstance(store, MemoryStore) and is_temporary:
        store._keeps_entries = False
    elif abilities_of(store).has_cache:
        opened.stored.entries = []
        if isinstance(opened.stored, PagedState):
            opened.stored.release()


def cache_keeper(
    store: Store, opened: OpenStore, driver: Driver, nursery: trio.Nursery
) -> CacheKeeper | None:
    """Return the keeper of the cache, if the store has one and the replica packs."""
    packer = driver.protocol.packer
    if packer is None or not abilities_of(store).has_cache:
        return None
    return CacheKeeper(driver, packer, cast("OpenSqliteStore", opened), nursery)


# ---------------------------------------------------------------- keeping the cache up to date


class CacheKeeper:
    """The task that writes one peer's cache."""

    def __init__(
        self, driver: Driver, packer: Packer, store: OpenSqliteStore, nursery: trio.Nursery
    ) -> None:
        assert store.cache is not None, "the store was not opened for a peer"
        self._store = store
        self._driver = driver
        self._protocol = driver.protocol
        self._replica = driver.protocol.replica
        self._packer = packer
        self._file = store.cache
        self._nursery = nursery
        self._saved_count = packer.cached_count  # the replica's ``applied_count`` in the file
        self._doubt_count = self._count_doubts()
        self._review_s = self._write_s = -inf  # the earliest times for the next ones
        self._lock = trio.Lock()
        self._scope = trio.CancelScope()

    def review(self) -> None:
        """Start the task if it has work. The driver calls this after each timer."""
        if self._packer.is_old or self._protocol.statistics.audits:
            now_s = trio.current_time()
            if now_s >= self._review_s and not (self._lock.locked() or self._driver.closing):
                self._review_s = now_s + REVIEW_S
                if self._packer.unverified_count or self._has_doubt() or self._is_due():
                    self._nursery.start_soon(self._run)

    async def close(self) -> None:
        """Update the file for the next start. The driver must be closed, and the call shielded."""
        self._scope.cancel()
        async with self._lock:
            await self._discard_if_in_doubt()
            if self._is_due_at_close():
                await self._pace(self._packer.pack_spare())
                await self._pace(self._packer.verify())
                await self._write()

    @trio.lowlevel.enable_ki_protection
    async def _run(self) -> None:
        async with self._lock:
            if self._driver.closing:
                return
            with trio.CancelScope() as self._scope:
                await self._discard_if_in_doubt()
                await self._pace(self._packer.verify())
                if self._is_due():
                    await self._write()

    def _count_doubts(self) -> int:
        return self._protocol.statistics.audits + self._replica.rebuilt_count

    def _has_doubt(self) -> bool:
        return self._count_doubts() != self._doubt_count

    async def _discard_if_in_doubt(self) -> None:
        if self._has_doubt():
            self._doubt_count, self._saved_count = self._count_doubts(), 0
            with trio.CancelScope(shield=True):
                await in_thread(self._file.discard)

    def _stale_count(self) -> int:
        """Return about how many commands the file lacks."""
        return self._replica.applied_count - self._saved_count

    def _is_due_at_close(self) -> bool:
        """Return whether a new file would spare each start enough matching."""
        packer, windows = self._packer, self._packer.windows
        if not packer.is_old and self._replica.applied_count <= windows.uncached:
            return False
        if packer.unverified_count > CLOSING_COMMANDS:
            return False
        return max(self._stale_count(), packer.spare_count) >= windows.stale

    def _is_due(self) -> bool:
        if trio.current_time() < self._write_s or not self._packer.is_old:
            return False
        packed_count, live_count = self._packer.command_counts()
        return self._stale_count() >= max(1, packed_count // STALE_SHARE, live_count)

    async def _write(self) -> None:
        """Write the file, unless the books lack entries or are in doubt, or the store lags."""
        self._driver.apply_pending()
        protocol, applied_count = self._protocol, self._replica.applied_count
        if self._replica.has_pending_work or self._packer.unverified_count:
            return
        if self._has_doubt() or protocol.divergences.doubts_books(protocol.links):
            return
        self._write_s = trio.current_time() + WRITE_GAP_S
        replica = self._replica
        lengths = {author: replica.delivery.applied_length(author) for author in replica.logs}
        records = await self._pace(self._packer.summarize())
        if not (self._driver.closed or self._is_stored(lengths)):
            await trio.sleep(STORE_WAIT_S + protocol.config.persist_us / 1e6)
        if self._is_stored(lengths):
            logs = self._store.logs()
            if await in_thread(self._file.write, logs, records):
                self._saved_count = applied_count

    def _is_stored(self, lengths: Mapping[LogId, int]) -> bool:
        """Return whether the store has each log up to its length, as the next start needs."""
        stored = {log.author: log.length for log in self._store.logs()}
        return all(stored.get(author, 0) >= length for author, length in lengths.items())

    async def _pace[T](self, steps: Iterator[T]) -> list[T]:
        """Return the results of all steps. While the peer runs, they leave it most of the time."""
        results, began_s = [], trio.current_time()
        for result in steps:
            results.append(result)
            if (spent_s := trio.current_time() - began_s) >= TURN_S or is_virtual_time():
                await trio.sleep(0 if self._driver.closed else PAUSE_FACTOR * spent_s)
                began_s = trio.current_time()
        return results
