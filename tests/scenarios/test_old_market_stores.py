"""An old market's stores: ours keep no decoded entries, and a user's still sees all of them."""

from contextlib import asynccontextmanager

import pytest
from support.old_peers import open_named, segment_count, trade
from support.store_files import folder_in_memory, tamper
from support.tiny_windows import tiny_windows
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

ENTRIES = 12


@pytest.fixture(autouse=True)
def counts():
    with tiny_windows() as counts:
        yield counts


@pytest.fixture
def path():
    with folder_in_memory() as folder:
        yield folder / "ann"


async def fill(store):
    """Give Ann's store one trade in each entry, and return her root and history."""
    async with open_named("ann", store=store) as ann:
        await trade(ann, ENTRIES)
        return ann.root, ann.history("TEA")


async def test_large_store_is_packed_while_it_is_read(path, counts):
    before = await fill(path)
    async with open_named("ann", store=path) as ann:
        assert counts["logs resumed from pages"] == 1 and segment_count(ann) > 0
        assert (ann.root, ann.history("TEA")) == before
        assert not ann._driver.writer._store.stored.entries
        await trade(ann, 1)
    async with open_named("ann", store=path) as ann:
        assert len(ann.trades("TEA")) == ENTRIES + 1 and not ann.damage


async def test_small_store_is_read_as_a_whole(path):
    before = await fill(path)
    path.with_suffix(".cache").unlink()
    with tiny_windows(store_bytes=1 << 20) as counts:
        async with open_named("ann", store=path) as ann:
            assert (ann.root, ann.history("TEA")) == before
    assert not counts["logs resumed from pages"]


@pytest.mark.long
async def test_damaged_large_store_is_repaired_and_refilled(path):
    network, bobs_path = gb.MemoryNetwork(), path.with_name("bob")
    async with open_named("ann", network) as ann:
        await trade(ann, ENTRIES)
        async with open_named("bob", network, store=bobs_path, bootstrap=["ann"]) as bob:
            await gb.wait_until_equal([ann, bob])
        tamper(bobs_path, "UPDATE entries SET hlc = hlc + 1 WHERE seq = 7")
        async with open_named("bob", store=bobs_path) as bob:
            assert bob.damage and bob.trades("TEA") == ann.trades("TEA")[:7]
        async with open_named("bob", network, store=bobs_path) as bob:
            assert not bob.damage and bob.entry_count == 7
            bob.join("ann")
            await gb.wait_until_equal([ann, bob])
        async with open_named("bob", store=bobs_path) as bob:
            assert not bob.damage and bob.history("TEA") == ann.history("TEA")


class Subclass(gb.SqliteStore):
    @asynccontextmanager
    async def open(self, genesis, peer_id):
        async with super().open(genesis, peer_id) as self.opened:
            yield self.opened


class Wrapper:
    def __init__(self, path):
        self._inner = gb.SqliteStore(path)

    @asynccontextmanager
    async def open(self, genesis, peer_id):
        async with self._inner.open(genesis, peer_id) as self.opened:
            yield self.opened


class ForwardingWrapper(Wrapper):
    def __getattr__(self, name):
        return getattr(self._inner, name)


@pytest.mark.parametrize("kind", [Subclass, Wrapper, ForwardingWrapper])
async def test_users_store_sees_all_entries(kind, path):
    before, store = await fill(path), kind(path)
    async with open_named("ann", store=store) as ann:
        assert [entry.seq for entry in store.opened.stored.entries] == [*range(ENTRIES)]
        assert (ann.root, ann.history("TEA")) == before and segment_count(ann) > 0


async def test_store_that_a_peer_has_used_gives_a_user_all_entries(path):
    store = gb.SqliteStore(path)
    await fill(store)
    async with open_named("ann", store=store) as ann:
        pass
    async with store.open(ann.genesis, ann.peer_id) as opened:
        assert len(opened.stored.entries) == ENTRIES


async def test_peer_without_a_store_keeps_no_second_copy_of_its_entries():
    async with open_named("ann", store=None) as ann:
        await trade(ann, ENTRIES)
        assert len(ann._driver.writer._store._store) == 0 and ann.entry_count == ENTRIES


async def test_users_memory_store_keeps_all_entries():
    store = gb.MemoryStore()
    before = await fill(store)
    assert len(store) == ENTRIES
    async with open_named("ann", store=store) as ann:
        assert (ann.root, ann.history("TEA")) == before
