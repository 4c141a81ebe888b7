"""The run of a peer that ``open_peer`` has assembled: how its tasks start, and how it closes.

However the program's block ends, other peers still need this one's entries, and the store must stay
whole. So the close is shielded from cancellation. How the block has ended decides only whether the
peer says goodbye, and whether it begins further writes.
"""

import math

import trio

from gossipbook.peer.cache_keeper import CacheKeeper, cache_keeper
from gossipbook.peer.causes import Causes
from gossipbook.peer.core.status import author_count
from gossipbook.peer.driver import Driver
from gossipbook.peer.notices import Notices
from gossipbook.peer.peer import Peer
from gossipbook.storage.interface import OpenStore, Store, abilities_of


class Run:
    """One run of a peer. Once ``start`` has been called, ``close`` must follow."""

    def __init__(self, peer: Peer, store: Store, opened: OpenStore) -> None:
        self._peer = peer
        self._driver = peer._driver
        self._driver.log.read_names = lambda: peer.all_names
        self._store = store
        self._opened = opened
        self._store_has_tasks = not abilities_of(store).needs_no_tasks
        self._cache: CacheKeeper | None = None

    async def start(self, nursery: trio.Nursery) -> None:
        """Start the driver, which from now on writes and dials."""
        driver = self._driver
        nursery.start_soon(driver.run)
        if self._store_has_tasks:
            nursery.start_soon(_spare_store_once_cancelled, driver)
        self._cache = cache_keeper(self._store, self._opened, driver, nursery)
        with trio.CancelScope(shield=True):
            await driver.started.wait()
        driver.log.opened(self._peer.genesis.name, self._peer.address, **self._sizes())

    def begin_reviews(self, causes: Causes) -> None:
        """Have the driver look for due notices, and for a stale cache, after each timer."""
        driver = self._driver
        driver.after_timer.append(Notices(driver, causes).review)
        if self._cache is not None:
            driver.after_timer.append(self._cache.review)
        for review in driver.after_timer:
            review()

    async def close(self, error: BaseException | None) -> None:
        """Close the peer, even if cancelled. ``error`` is what the program's block has raised."""
        driver = self._driver
        # A cancellation, which often follows an error, ends the tasks of a user's store. A further
        # write would then never return.
        flushes = not is_cancelled() and (error is None or not self._store_has_tasks)
        has_crashed = driver.closing  # perhaps within a step, so its state must not be cached
        if (finality := driver.protocol.finality) is not None:
            finality.void_reports.on_program_end()
        with trio.CancelScope(shield=True):
            try:
                if not (has_crashed or _is_interrupt(error)):
                    await driver.linger()
            finally:  # also after Ctrl-C
                is_running = driver.started.is_set() and not has_crashed
                is_orderly = error is None or (is_running and is_stop(error))
                await driver.close(orderly=is_orderly, flushes=flushes)
            if not has_crashed:
                driver.protocol.own.leave_pen()
                if self._cache is not None:
                    await self._cache.close()
        driver.log.closed(**self._sizes())

    def _sizes(self) -> dict[str, int]:
        replica = self._peer.replica
        return {"entries": replica.entry_count, "authors": author_count(replica)}


@trio.lowlevel.enable_ki_protection
async def _spare_store_once_cancelled(driver: Driver) -> None:
    """A cancellation ends the tasks of a user's store, so that a write may never return. The peer
    runs on while the block cleans up, and while it closes.
    """
    try:
        await trio.sleep_forever()
    except trio.Cancelled:  # not passed on, or it would change how the block ends
        driver.protocol.store_recovery.on_departure(saves=False)
        driver.writer.bound_drain()


def is_cancelled() -> bool:
    return trio.current_effective_deadline() == -math.inf


def is_stop(error: BaseException) -> bool:
    """Return whether a block was ended on purpose: by Ctrl-C, ``sys.exit`` or a cancellation."""
    if isinstance(error, BaseExceptionGroup):
        return error.subgroup(Exception) is None
    return not isinstance(error, Exception)


def _is_interrupt(error: BaseException | None) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return error.subgroup(KeyboardInterrupt) is not None
    return isinstance(error, KeyboardInterrupt)
