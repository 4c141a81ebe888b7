"""A disk under any store: writes take time, and fail if the disk is full or the power is cut."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from math import inf
from typing import Any

import trio

from gossipbook.errors import WriteRolledBack
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.interface import OpenStore, Store


class Disk:
    """A ``Store`` that wraps one made by ``new_store``. Each write takes ``delay_s()`` seconds."""

    def __init__(self, new_store: Callable[[], Store], delay_s: Callable[[], float]) -> None:
        self.is_full = False
        self._new_store = new_store
        self._delay_s = delay_s
        self._store = new_store()
        self._power_cut_s = inf
        self._writes: list[tuple[Genesis, Write]] = []  # from which a stale backup is made

    @asynccontextmanager
    async def open(self, genesis: Genesis, peer_id: PeerId) -> AsyncIterator[_OpenDisk]:
        """Switch the disk on and open its store, until the end of the block."""
        self._power_cut_s = inf
        async with self._store.open(genesis, peer_id) as opened:
            yield _OpenDisk(self, opened, genesis)

    def cut_power(self) -> None:
        """Fail all writes until the next ``open``. One in progress is durable if it is half done,
        but is never acknowledged."""
        self._power_cut_s = min(self._power_cut_s, trio.current_time())

    def wipe(self) -> None:
        """Replace the store, which is closed, with an empty one."""
        self._store, self._writes = self._new_store(), []

    async def restore_backup(self, peer_id: PeerId) -> None:
        """Replace the store, which is closed, with one that has the first half of its writes."""
        writes = self._writes[: len(self._writes) // 2]
        self.wipe()
        if writes:
            first_genesis, _ = writes[0]
            self._writes = [
                (genesis, write) for genesis, write in writes if genesis == first_genesis
            ]
            async with self._store.open(first_genesis, peer_id) as opened:
                for _, write in self._writes:
                    await opened.write(write)

    async def _transact(self, commit: Callable[[], Awaitable[None]]) -> None:
        delay_s = self._delay_s()
        durable_s = trio.current_time() + delay_s / 2
        await trio.sleep(delay_s)
        if self.is_full:
            raise WriteRolledBack("the disk is full")
        if durable_s < self._power_cut_s:
            await commit()
        if self._power_cut_s < inf:
            # With any other answer, a cancelled submit would return to its dead program.
            raise WriteRolledBack("the power is cut")


class _OpenDisk:
    """An open store behind a ``Disk``. It has the optional members that this store has."""

    def __init__(self, disk: Disk, opened: OpenStore, genesis: Genesis) -> None:
        self._disk = disk
        self._opened = opened
        self._genesis = genesis
        if hasattr(opened, "go_on"):
            self.go_on = self._go_on

    def __getattr__(self, name: str) -> Any:
        return getattr(self._opened, name)

    @property
    def stored(self) -> StoredState:
        return self._opened.stored

    async def write(self, write: Write) -> None:
        async def commit() -> None:
            await self._opened.write(write)
            self._disk._writes.append((getattr(self._opened, "genesis", self._genesis), write))

        await self._disk._transact(commit)

    async def was_written(self, entries: Sequence[Entry]) -> bool:
        return await self._opened.was_written(entries)

    async def _go_on(self, genesis: Genesis, write: Write) -> None:
        opened: Any = self._opened
        await self._disk._transact(lambda: opened.go_on(genesis, write))
