"""What ``open_peer`` does only with the library's own stores: it loads them packed, starts from
their cache, and releases their entries. A user's class gets none of that, even if it wraps ours.
"""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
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
from gossipbook.storage.interface import OpenStore, Store
from gossipbook.storage.memory import MemoryStore
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.threads import in_thread

if TYPE_CHECKING:
    from gossipbook.storage.sqlite.store import OpenSqliteStore, SqliteStore


def packing_while_loading(store: Store) -> AbstractContextManager[None]:
    """Let our file store pack what it loads. A user's class may read ``stored.entries``."""
    if _is_built_in_file(store):
        return cast("SqliteStore", store)._packing()
    return nullcontext()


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
    """Keep a built-in store from holding the entries that the replica packs, if it need not."""
    if isinstance(store, MemoryStore) and is_temporary:
        store._keeps_entries = False
    elif _is_built_in_file(store):
        opened.stored.entries = []
        if isinstance(opened.stored, PagedState):
            opened.stored.release()


def cache_keeper(
    store: Store, opened: OpenStore, driver: Driver, nursery: trio.Nursery
) -> CacheKeeper | None:
    """Return the keeper of the cache, if this is our file store and the replica packs."""
    packer = driver.protocol.replica.packer
    if packer is None or not _is_built_in_file(store):
        return None
    return CacheKeeper(driver, packer, cast("OpenSqliteStore", opened), nursery)


def is_built_in(store: object) -> bool:
    return type(store).__module__.startswith("gossipbook.")


def is_file(store: Store) -> bool:
    if isinstance(store, MemoryStore):
        return False
    from gossipbook.storage.sqlite.store import SqliteStore  # lazy: slow to import

    return isinstance(store, SqliteStore)


def _is_built_in_file(store: Store) -> bool:
    return is_built_in(store) and is_file(store)
