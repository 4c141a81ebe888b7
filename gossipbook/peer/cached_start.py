"""What ``open_peer`` does with a store that has a cache: it loads the store packed, starts from the
cache, keeps that up to date, and releases the store's entries.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import TYPE_CHECKING, cast

import trio

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.peer.cache_keeper import CacheKeeper
from gossipbook.peer.driver import Driver
from gossipbook.replica.market import ReplicaSettings
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import PagedState, StoredState, restored_for_peer
from gossipbook.storage.interface import OpenStore, Store, abilities_of
from gossipbook.storage.memory import MemoryStore
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.threads import in_thread

if TYPE_CHECKING:
    from gossipbook.storage.sqlite.store import OpenSqliteStore, SqliteStore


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
    packer = driver.protocol.replica.packer
    if packer is None or not abilities_of(store).has_cache:
        return None
    return CacheKeeper(driver, packer, cast("OpenSqliteStore", opened), nursery)
