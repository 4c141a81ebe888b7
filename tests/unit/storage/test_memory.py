"""The memory store: the conformance suite, backups, simulated failures and delays."""

import pytest
import trio
from reference.authors import GENESIS, TestAuthor
from support.virtual_time import virtual_time
from unit.storage.suite import NEXT, OWNER, Place, StoreSuite, load_from, proof_against, written_by

import gossipbook as gb
from gossipbook.errors import StoreError, WriteRolledBack
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import Write
from gossipbook.storage.interface import Store

pytestmark = virtual_time


class TestMemoryStore(StoreSuite):
    """The conformance suite, without a write delay."""

    @pytest.fixture
    def place(self) -> Place:
        store = gb.MemoryStore()
        return lambda: store

    def set_failing(self, store: Store, failing: bool) -> None:
        assert isinstance(store, gb.MemoryStore)
        store.failing = failing


class TestSlowMemoryStore(TestMemoryStore):
    """The conformance suite, with a write delay of 10 ms."""

    @pytest.fixture
    def place(self) -> Place:
        store = gb.MemoryStore(write_s=0.01)
        return lambda: store


async def test_write_takes_configured_delay() -> None:
    async with gb.MemoryStore(write_s=0.5).open(GENESIS, OWNER) as store:
        before_s = trio.current_time()
        await store.write(Write(written_by(1, 1)))
        assert trio.current_time() - before_s == pytest.approx(0.5)


async def test_copy_is_independent_of_original() -> None:
    first, second = written_by(1, 2)
    store = gb.MemoryStore(write_s=0.01)
    async with store.open(GENESIS, OWNER) as opened:
        await opened.write(Write([first], [proof_against(2)], 7))
        backup = store.copy()
        await opened.write(Write([second], [proof_against(3)], 9))
        kept = await load_from(lambda: backup)  # while the original is in use
    assert (len(store), len(backup), backup.write_s) == (2, 1, 0.01)
    assert [entry.id for entry in kept.entries] == [first.id]
    assert (len(kept.proofs), kept.clock_high_water) == (1, 7)
    async with backup.open(GENESIS, OWNER) as opened:
        await opened.write(Write([second, *written_by(2, 3)]))
    assert (len(store), len(backup)) == (2, 5)


async def test_copy_belongs_to_same_peer() -> None:
    store = gb.MemoryStore()
    async with store.open(GENESIS, OWNER):
        pass
    with pytest.raises(StoreError, match="belongs to peer"):
        async with store.copy().open(GENESIS, TestAuthor(2).author):
            pass


async def test_failing_write_raises_after_delay() -> None:
    store = gb.MemoryStore(write_s=0.5)

    async def fill_the_disk() -> None:
        await trio.sleep(0.1)
        store.failing = True

    async with store.open(GENESIS, OWNER) as opened, trio.open_nursery() as nursery:
        nursery.start_soon(fill_the_disk)
        with pytest.raises(WriteRolledBack, match="is set to fail"):
            await opened.write(Write(written_by(1, 1)))
        assert trio.current_time() == pytest.approx(0.5)
    assert len(store) == 0


async def test_failing_store_does_not_switch_network() -> None:
    store, entries = gb.MemoryStore(), written_by(1, 3)
    async with store.open(GENESIS, OWNER) as opened:
        await opened.write(Write(entries))
        store.failing = True
        with pytest.raises(WriteRolledBack):
            await opened.go_on(NEXT, Write(checkpoint=Checkpoint.of(NEXT), is_anew=True))
    async with store.open(GENESIS, OWNER) as opened:
        assert opened.genesis == GENESIS and len(opened.stored.entries) == 3
