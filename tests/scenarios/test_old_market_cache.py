"""The cache beside a store: it shortens a start, and no fault of it changes a result."""

import shutil
import sqlite3
import threading
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
import trio
from support.old_peers import GENESIS, key_of, limit, open_named, trade
from support.old_replicas import counting_block_decodes
from support.tiny_windows import tiny_windows
from support.trio_peers import until
from support.virtual_time import run_in_virtual_time, virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.book.matching import MatchingEngine
from gossipbook.peer.cache_keeper import WRITE_GAP_S
from gossipbook.peer.offline.backup import back_up
from gossipbook.randomness import SeededRandom
from gossipbook.replica.packed.packer import Packer
from gossipbook.sim.corruption import corrupt
from gossipbook.storage.restoring import restored_for_peer
from gossipbook.storage.sqlite import cache_file
from gossipbook.storage.sqlite.reader import Reader

pytestmark = pytest.mark.long

STORE, CACHE = Path("ann.db"), Path("ann.db.cache")


@pytest.fixture(autouse=True)
def _old_markets(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with tiny_windows(), patch("gossipbook.peer.cache_keeper.WRITE_GAP_S", WRITE_GAP_S):
        yield


def ann(network=None, **options):
    return open_named("ann", network, **{"store": STORE} | options)


def reads_of(peer):
    reads = [peer.root, peer.frontier_root, peer.orders(), peer.orders(closed=True)]
    for market in ("TEA", "RYE"):
        reads += peer.history(market).events, peer.fills(market), peer.position(market)
    return reads


def cached_count(peer):
    return peer.replica.packer.cached_count


async def grow_old(count=20):
    """Run Ann's peer until it has segments in both markets, and return its reads."""
    async with ann() as peer:
        await peer.submit(limit("buy", 1, quantity=50), client_id=7)
        await trade(peer, count)
        await trade(peer, 5, market="RYE")
    return reads_of(peer)


async def restart():
    """Return the reads after a start, and the number of commands that came from the cache."""
    async with ann() as peer:
        return reads_of(peer), cached_count(peer)


async def full_start():
    CACHE.unlink(missing_ok=True)
    reads, count = await restart()
    assert count == 0
    return reads


@virtual_time
async def test_start_takes_all_commands_from_the_cache():
    before = await grow_old()
    assert await restart() == (before, 51)
    assert await full_start() == before


@virtual_time
async def test_young_market_has_no_cache():
    async with ann() as peer:
        await trade(peer, 2)
    assert not CACHE.exists()


@pytest.mark.parametrize("earlier_count", [15, 40, 70])
@virtual_time
async def test_short_visits_match_few_commands_at_any_age(earlier_count):
    """The replica is young after 30 or 80 commands, and a running one would keep all 140 live."""
    with tiny_windows(young=100, kept=50, per_kept=2, uncached=20, stale=6):
        async with ann() as peer:
            await trade(peer, earlier_count)
        for _ in range(10):
            with patch.object(
                MatchingEngine, "apply", autospec=True, side_effect=MatchingEngine.apply
            ) as apply:
                async with ann() as peer:
                    assert apply.call_count <= 6  # one entry that is kept, and two that are stale
                    await trade(peer, 1)
            await trio.sleep(100)
    assert len(peer.trades("TEA")) == earlier_count + 10


@virtual_time
async def test_running_peer_writes_the_cache_that_a_kill_would_leave():
    async with ann() as peer:
        await trade(peer, 20)
        await trio.sleep(WRITE_GAP_S + 5)
        left = CACHE.read_bytes()
        await trade(peer, 3)
    before = reads_of(peer)
    CACHE.write_bytes(left)
    assert await restart() == (before, 40)


@virtual_time
async def test_row_that_is_damaged_while_the_peer_runs_is_found_at_the_next_start():
    await grow_old()
    async with ann() as peer:
        connection = peer._driver.writer._store._file._connection
        connection.execute("UPDATE entries SET checksum = zeroblob(16) WHERE seq = 4")
        await trade(peer, 10)
    async with ann() as peer:
        assert peer.entry_count == 4


@virtual_time
async def test_cancelled_peer_keeps_a_cache_that_is_not_ahead_of_its_store():
    await grow_old()
    network = gb.MemoryNetwork()
    async with open_named("bob", network) as bob:
        with trio.CancelScope() as scope:
            async with ann(network, bootstrap=["bob"]) as peer:
                await gb.wait_until_equal([peer, bob])
                await bob.submit([limit("buy", 2)] * 5)
                await gb.wait_until_equal([peer, bob])
                scope.cancel()
                await trio.sleep_forever()
    async with ann() as again:
        assert (again.entry_count, cached_count(again)) == (peer.entry_count - 1, 51)


@virtual_time
async def test_salvage_after_the_cache_was_read_keeps_the_cached_entries():
    before = await grow_old()
    malformed = sqlite3.DatabaseError("database disk image is malformed")
    malformed.sqlite_errorcode = sqlite3.SQLITE_CORRUPT
    with patch.object(Reader, "_read_peers", side_effect=[malformed, None]):
        assert await restart() == (before, 0)
    assert Path("ann.db.damaged-1").exists()


@virtual_time
async def test_cached_client_id_places_nothing_again():
    before = await grow_old()
    async with ann() as peer:
        assert cached_count(peer)
        receipt = await peer.submit(limit("buy", 1, quantity=50), client_id=7)
        assert (receipt.order_id.seq, reads_of(peer)) == (0, before)


@contextmanager
def without_cache():
    """Run peers as a release would that knows no cache."""
    nothing = Mock(return_value=None)
    with patch.multiple(cache_file.CacheFile, read=nothing, write=nothing, discard=nothing):
        yield


@virtual_time
async def test_late_order_that_the_cache_lacks_is_merged_at_the_start():
    network = gb.MemoryNetwork()
    async with open_named("bob", network) as bob:
        await bob.submit(limit("buy", 100))
        await grow_old()
        with without_cache():
            async with ann(network, bootstrap=["bob"]) as peer:
                await gb.wait_until_equal([peer, bob])
    assert await restart() == (reads_of(peer), 51)
    assert reads_of(peer)[0] == bob.root


@virtual_time
async def test_fork_proof_that_the_cache_lacks_voids_its_entries():
    network = gb.MemoryNetwork()
    async with ann(network) as peer, open_named("bob", network, bootstrap=["ann"]) as bob:
        await trade(bob, 20)
        await gb.wait_until_equal([peer, bob])
    with without_cache():
        async with ann(network) as peer, open_named("bob", network) as bob:
            await bob.submit(limit("buy", 3))
            bob.join("ann")
            await until(peer.proofs, "the fork is proven")
    reads, _ = await restart()
    assert reads == reads_of(peer) == await full_start()
    assert reads_of(peer)[4] == ()


@virtual_time
async def test_void_entries_in_the_store_cause_no_replay_at_later_starts():
    network = gb.MemoryNetwork()
    async with ann(network) as peer:
        async with open_named("bob", network, bootstrap=["ann"]) as bob:
            await trade(bob, 10)
        await trade(peer, 20)
        async with open_named("bob", network) as bob:
            await bob.submit(limit("buy", 3))
            bob.join("ann")
            await until(peer.proofs, "the fork is proven")
    async with ann() as again:
        assert reads_of(again) == reads_of(peer)
        assert (cached_count(again), again.statistics().applied_commands) == (40, 40)


@virtual_time
async def test_cache_that_is_ahead_of_a_restored_store_is_not_used():
    before = await grow_old()
    shutil.copy(STORE, "older.db")
    async with ann() as peer:
        await trade(peer, 10)
    shutil.copy("older.db", STORE)
    assert await restart() == (before, 0)


@virtual_time
async def test_cache_of_another_history_of_the_same_key_is_not_used():
    await grow_old()
    other = CACHE.read_bytes()
    STORE.unlink()
    before = await grow_old()
    CACHE.write_bytes(other)
    assert await restart() == (before, 0)


@virtual_time
async def test_cache_of_another_release_is_replaced(monkeypatch):
    before = await grow_old()
    monkeypatch.setattr(gb, "__version__", "99.0.0")
    assert await restart() == (before, 0)
    assert await restart() == (before, 51)


@virtual_time
async def test_damaged_or_unfinished_cache_costs_a_full_start():
    before, random = await grow_old(), SeededRandom(1)
    intact = CACHE.read_bytes()
    for trial in range(12):
        at = random.between(len(cache_file.MARK), len(intact) - 1)
        flipped = intact[:at] + bytes([intact[at] ^ 1 << trial % 8]) + intact[at + 1 :]
        CACHE.write_bytes([flipped, intact[:at], cache_file.MARK][trial % 3])
        assert await restart() == (before, 0)
    assert await restart() == (before, 51)


@virtual_time
async def test_summary_that_cannot_be_restored_costs_a_full_start():
    before = await grow_old()
    with patch("gossipbook.replica.packed.history.unpack_rows", side_effect=IndexError):
        assert await restart() == (before, 0)


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE entries SET payload = x'00' WHERE seq = 4",
        "UPDATE entries SET signature = zeroblob(64) WHERE seq = 4",
        "UPDATE entries SET hlc = hlc + 1 WHERE seq = 4",
        "UPDATE entries SET kind = 1 WHERE seq = 4",
        "UPDATE entries SET names = x'00' WHERE seq = 4",
        "UPDATE entries SET checksum = zeroblob(16) WHERE seq = 4",
        "UPDATE entries SET checksum = 7 WHERE seq = 4",
        "DELETE FROM entries WHERE seq = 4",
    ],
)
@virtual_time
async def test_damaged_old_row_is_found_despite_the_cache(damage, caplog):
    await grow_old()
    with closing(sqlite3.connect(STORE)) as connection, connection:
        connection.execute(damage)
    async with ann() as peer:
        assert (peer.entry_count, cached_count(peer)) == (4, 0)
    assert "entry 4" in caplog.text


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE entries SET seq = 99 WHERE seq = (SELECT max(seq) FROM entries)",
        "UPDATE entries SET author = 99 WHERE seq = (SELECT max(seq) FROM entries)",
        "UPDATE authors SET length = x'00'",
        "UPDATE authors SET head = zeroblob(32)",
        "UPDATE authors SET checksum = zeroblob(16)",
    ],
)
@virtual_time
async def test_damage_that_keeps_the_order_of_the_rows_is_found_despite_the_cache(damage, caplog):
    await grow_old()
    with closing(sqlite3.connect(STORE)) as connection, connection:
        connection.execute(damage)
    async with ann() as peer:
        assert cached_count(peer) == 0
    assert "the corrupt file was kept" in caplog.text


@pytest.mark.parametrize("kind", ["file", "empty", "folder", "link"])
@virtual_time
async def test_users_own_file_of_that_name_is_left_alone(kind, caplog):
    mine = {"folder": CACHE / "notes", "link": Path("notes")}.get(kind, CACHE)
    text = "" if kind == "empty" else "gossip"
    mine.parent.mkdir(exist_ok=True)
    mine.write_text(text)
    if kind == "link":
        CACHE.symlink_to(mine)
    before = await grow_old()
    assert caplog.text.count("is not a cache of this store") == 1
    assert await restart() == (before, 0)
    assert (mine.read_text(), CACHE.is_symlink()) == (text, kind == "link")


@virtual_time
async def test_few_old_fills_are_cheap_after_a_start_from_the_cache():
    network = gb.MemoryNetwork()
    with tiny_windows(per_kept=8):
        async with ann(network) as peer, open_named("bob", network, bootstrap=["ann"]) as bob:
            await trade(peer, 1)
            await trade(bob, 30)
        async with ann() as peer:
            with counting_block_decodes() as decode:
                assert cached_count(peer) and len(peer.fills("TEA")) == 2
    assert decode.call_count == 1


@pytest.mark.trio
async def test_full_replay_runs_behind_an_open_transport():
    await trio.to_thread.run_sync(run_in_virtual_time, grow_old)
    CACHE.unlink()
    transport = Mock(wraps=gb.MemoryNetwork().transport("ann"))
    step, was_open = Packer._step, set()

    def watching(*arguments):
        was_open.add(transport.open.called)
        return step(*arguments)

    with patch.object(Packer, "_step", watching):
        async with ann(transport=transport):
            assert was_open == {True}


async def outgrow_the_cache():
    await grow_old()
    stale = CACHE.read_bytes()
    async with ann() as peer:
        await trade(peer, 20)
    CACHE.write_bytes(stale)


@pytest.mark.trio
async def test_cached_start_precedes_the_transport_and_can_be_cancelled():
    await trio.to_thread.run_sync(run_in_virtual_time, outgrow_the_cache)
    transport, steps = Mock(wraps=gb.MemoryNetwork().transport("ann")), []
    step, has_ended = Packer._step, threading.Event()
    token = trio.lowlevel.current_trio_token()

    def cancelling(*arguments):
        steps.append(step(*arguments))
        if len(steps) == 1:
            trio.from_thread.run_sync(scope.cancel, trio_token=token)
        return steps[-1]

    def restoring(*arguments):
        try:
            return restored_for_peer(*arguments)
        finally:
            has_ended.set()

    with (
        patch.object(Packer, "_step", cancelling),
        patch("gossipbook.peer.cache_keeper.restored_for_peer", restoring),
        trio.CancelScope() as scope,
    ):
        async with ann(transport=transport):
            pytest.fail("the start was not cancelled")
    await trio.to_thread.run_sync(has_ended.wait)
    assert len(steps) == 1 and not transport.open.called


@virtual_time
async def test_cache_takes_no_room_on_a_disk_that_is_nearly_full():
    with patch.object(shutil, "disk_usage", return_value=Mock(free=cache_file.SPARE_BYTES)):
        before = await grow_old()
    assert not CACHE.exists()
    assert await restart() == (before, 0)


@virtual_time
async def test_failed_write_leaves_no_file_and_a_healthy_peer():
    with patch.object(cache_file, "write_cache", side_effect=OSError("read-only")) as write:
        before = await grow_old()
    assert write.called and not CACHE.exists()
    assert await restart() == (before, 0)


@virtual_time
async def test_restart_heals_a_book_that_was_packed_after_its_corruption():
    async with ann() as peer:
        await peer.submit(limit("buy", 1, quantity=50))
        await trade(peer, 10)
        assert corrupt(peer.replica.market("TEA").engine, "book", SeededRandom(1))
        await trade(peer, 10)
    async with ann() as peer:
        assert [order.remaining for order in peer.orders()] == [50]


@virtual_time
async def test_lone_peer_reports_and_repairs_corruption_before_it_is_cached():
    async with ann() as peer:
        await peer.submit(limit("buy", 1, quantity=50))
        await trade(peer, 10)
        corrupt(peer.replica.market("TEA").engine, "book", SeededRandom(1))
        await trade(peer, 10)
        assert [order.remaining for order in peer.orders()] == [50]
        assert peer.statistics().divergences == {"healed": 1}


@virtual_time
async def test_segment_that_became_corrupt_in_memory_does_not_outlive_a_restart():
    async with ann() as peer:
        await trade(peer, 20)
        before = reads_of(peer)
        segment = peer.replica.history("TEA").segments.all[0]
        segment.fates = bytes(len(segment.fates) * [1])
        await trade(peer, 5, market="RYE")
    reads, count = await restart()
    assert (reads[4:7], count) == (before[4:7], 0)


@virtual_time
async def test_dispute_discards_the_cache_until_the_books_are_confirmed():
    await grow_old()
    network = gb.MemoryNetwork()
    config = gb.GossipConfig(audit_slice_commands=1, audit_pause_us=100_000)
    async with ann(network, config=config) as peer, open_named("bob", network) as bob:
        bob.join("ann")
        await gb.wait_until_equal([peer, bob])
        assert CACHE.exists()
        corrupt(bob.replica.market("TEA").engine, "book", SeededRandom(1))
        await until(lambda: not CACHE.exists(), "the cache is discarded")
        assert peer.running.divergences.doubts_books(peer.running.links)
        await trio.sleep(2 * WRITE_GAP_S)
        assert CACHE.exists()


@virtual_time
async def test_users_subclass_of_our_store_gets_no_cache():
    class Mine(gb.SqliteStore):
        pass

    async with ann(store=Mine(STORE)) as peer:
        await trade(peer, 20)
    assert not CACHE.exists()


@virtual_time
async def test_users_subclass_that_declares_the_ability_gets_a_cache():
    class Mine(gb.SqliteStore):
        abilities = gb.SqliteStore.abilities

    async with ann(store=Mine(STORE)) as peer:
        await trade(peer, 20)
    assert CACHE.exists()


def open_test_cluster():
    paths = (Path(f"{number}.db") for number in count())
    return testing.open_cluster(GENESIS, 2, store=lambda: gb.SqliteStore(next(paths)))


@virtual_time
@pytest.mark.parametrize("store", ["kept", "stale"])
async def test_test_peer_restarts_from_its_cache_only_if_that_fits(store):
    async with open_test_cluster() as cluster:
        await trade(cluster.peers[0], 20)
        await cluster.wait_until_converged()
        await cluster.leave(1)
        cache = Path("1.db.cache").read_bytes()
        with patch.object(cache_file, "read_cache", wraps=cache_file.read_cache) as read_cache:
            peer = await cluster.restart(1, store)
        assert cache and read_cache.call_count == 1
        assert (peer.replica.packer.cached_count > 0) == (store == "kept")
        await cluster.wait_until_converged()
        assert len(peer.trades("TEA")) == 20


@virtual_time
async def test_test_peer_with_a_full_disk_writes_no_cache():
    async with open_test_cluster() as cluster:
        await trade(cluster.peers[0], 20)
        await trio.sleep(5)
        Path("1.db.cache").unlink(missing_ok=True)
        cluster.set_store_failing(1, True)
        await cluster.leave(1)
    assert not Path("1.db.cache").exists()


@virtual_time
async def test_backup_leaves_the_cache_out():
    await grow_old()
    with back_up(STORE, Path("copy")):
        pass
    assert CACHE.exists() and not Path("copy", CACHE).exists()


@virtual_time
async def test_continued_store_drops_its_cache():
    await grow_old()
    terms = gb.Genesis("old", GENESIS.markets, witnesses=[key_of("ann").peer_id])
    async with ann(genesis=gb.continue_network(STORE, "next.network", terms)):
        assert not CACHE.exists()
