"""Store wrappers that record every write, as input for the reference replay."""

from collections.abc import Callable
from contextlib import asynccontextmanager
from math import inf

import trio
from campaigns.blackbox.history import require

import gossipbook as gb
from gossipbook.log.entry import Entry
from gossipbook.log.seal import Seal


class Tap:
    """Every entry and seal that any peer has stored, and when each store got each entry."""

    def __init__(self, new_store: Callable[[], object]) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.seals: dict[bytes, Seal] = {}
        self.signed_s: dict[bytes, float] = {}
        self.owners: list[gb.PeerId] = []
        self.running: dict[gb.PeerId, gb.Peer] = {}
        self.revision_counts: dict[bytes, int] = {}
        """By entry, the market revisions of a ``running`` author when it began to store it."""
        self._new_store = new_store
        self._stores: list[_TappedStore] = []

    def new_store(self) -> _TappedStore:
        self._stores.append(store := _TappedStore(self, self._new_store()))
        return store

    def wiped_s(self, author: gb.PeerId, *, after_s: float) -> float:
        """Return when the author next started with an empty or stale store; infinity if never."""
        starts_s = [store.opened_s for store in self._stores if store.owner == author]
        return min([start_s for start_s in starts_s[1:] if start_s >= after_s], default=inf)

    def holders(self, entry_id: bytes, *, before_s: float, at_s: float) -> dict[gb.PeerId, bool]:
        """Return, for each peer, whether the entry was written to its store before ``before_s``.
        Only the store that the peer was using at ``at_s`` counts.
        """
        return {
            store.owner: store.written_s.get(entry_id, inf) < before_s
            for store in self._stores
            if store.opened_s <= at_s
        }


class _TappedStore:
    def __init__(self, tap: Tap, store) -> None:
        self.owner: gb.PeerId | None = None
        self.opened_s = inf
        self.written_s: dict[bytes, float] = {}
        self._tap = tap
        self._store = store

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId):
        self.owner, self.opened_s = peer_id, min(self.opened_s, trio.current_time())
        if peer_id not in self._tap.owners:
            self._tap.owners.append(peer_id)
        async with self._store.open(genesis, peer_id) as opened:
            damage = opened.stored.damage
            require(not damage, "an intact store is not corrupt", "; ".join(damage))
            write = opened.write

            async def write_and_record(transaction) -> None:
                self._count_revisions(transaction)
                await write(transaction)
                self._record(transaction)

            opened.write = write_and_record
            yield opened

    def _count_revisions(self, transaction) -> None:
        peer = self._tap.running.get(self.owner)
        for entry in transaction.entries:
            if peer is not None and entry.key == self.owner:
                self._tap.revision_counts.setdefault(entry.id, len(peer.genesis.revisions))

    def _record(self, transaction) -> None:
        now_s = trio.current_time()
        for entry in (*transaction.entries, *transaction.asides):
            self._tap.entries[entry.id] = entry
            self._tap.signed_s.setdefault(entry.id, now_s)
            self.written_s.setdefault(entry.id, now_s)
        self._tap.seals.update((seal.id, seal) for seal in transaction.seals)
