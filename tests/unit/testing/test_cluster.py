"""``open_cluster`` and ``LiveCluster``: crashes, restarts and partitions of real peers."""

import logging
from contextlib import closing
from datetime import UTC, datetime
from functools import partial

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import drain_events, keypair
from support.users_store import PickledStore
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.storage.sqlite.ledger_file import _connect

pytestmark = virtual_time

FOUNDERS = [keypair(number).peer_id for number in (1, 2)]
CLUB = GENESIS.changed(members=FOUNDERS, witnesses=FOUNDERS)


async def test_one_way_partition_is_refused_if_every_peer_is_in_a_group():
    async with testing.open_cluster(GENESIS, 2) as cluster:
        with pytest.raises(gb.UsageError, match="one_way has no effect"):
            cluster.partition({0}, {1}, one_way=True)


async def failing_clean_up(peer):
    try:
        await trio.sleep_forever()
    finally:
        with trio.move_on_after(10, shield=True):
            await peer.cancel_orders("NONE")


@pytest.mark.parametrize("is_asleep", [False, True])
async def test_end_of_the_block_raises_the_error_of_a_clean_up(is_asleep):
    with pytest.raises(gb.UnknownMarket):
        async with testing.open_cluster(GENESIS, 2, programs={0: failing_clean_up}) as cluster:
            await trio.sleep(1)
            if is_asleep:
                cluster.sleep(0)


async def test_clean_up_after_a_crash_or_a_failed_block_raises_nothing():
    programs = dict.fromkeys([0, 1], failing_clean_up)
    with pytest.raises(KeyError):
        async with testing.open_cluster(GENESIS, 2, programs=programs) as cluster:
            await trio.sleep(1)
            await cluster.crash(0)
            raise KeyError


@pytest.mark.long
async def test_end_of_the_block_waits_a_bounded_time_for_a_clean_up():
    async def program(peer):
        with trio.CancelScope(shield=True):
            await trio.sleep(1)
            await peer.submit(limit(), retry=True)

    with pytest.raises(gb.NotConverged, match=r"peers \[0\] still run 600 s after"):
        async with testing.open_cluster(GENESIS, 1, programs={0: program}) as cluster:
            await trio.sleep(0.5)
            cluster.set_store_failing(0, True)


@pytest.mark.parametrize("store", ["memory", "sqlite"])
async def test_acknowledged_order_survives_a_crash(store):
    async with testing.open_cluster(GENESIS, 3, store=store) as cluster:
        before = cluster.peers[0]
        cluster.partition({0})
        receipt = await before.submit(limit())
        await cluster.crash(0)
        with pytest.raises(gb.PeerClosed):
            await before.submit(limit())

        after = await cluster.restart(0)
        assert after is cluster.peers[0] and after is not before
        assert after.order(receipt.order_id).state == "open"
        cluster.heal()
        await cluster.wait_until_converged()
        assert cluster.peers[2].order(receipt.order_id).state == "open"


@pytest.mark.parametrize(("crash_after_s", "is_durable"), [(0.3, False), (0.7, True)])
async def test_write_interrupted_by_a_crash_is_never_acknowledged(crash_after_s, is_durable):
    outcomes = []

    async def submit(peer):
        try:
            outcomes.append(await peer.submit(limit()))
        except gb.GossipbookError as error:
            outcomes.append(error)

    async with testing.open_cluster(GENESIS, 1, store_delay=(1, 1)) as cluster:
        cluster.start_soon(0, submit, cluster.peers[0])
        await trio.sleep(crash_after_s)
        await cluster.crash(0)
        assert len((await cluster.restart(0)).orders()) == is_durable
    assert outcomes == []


async def test_crash_loses_received_entries_that_were_not_synced():
    async with testing.open_cluster(GENESIS, 2) as cluster:
        await cluster.peers[1].submit(limit())
        await gb.wait_until_equal(cluster.peers)
        await cluster.crash(0)
        assert (await cluster.restart(0)).entry_count == 0


@pytest.mark.parametrize(
    ("stop", "reason", "noticed_at_once"), [("crash", "silent", False), ("leave", "left", True)]
)
async def test_only_a_graceful_shutdown_notifies_other_peers(stop, reason, noticed_at_once):
    async with testing.open_cluster(GENESIS, 2) as cluster, cluster.peers[1].events() as events:
        await getattr(cluster, stop)(0)
        await trio.sleep(1.5)
        assert (cluster.peers[1].peers() == []) == noticed_at_once
        await trio.sleep(10)
        (down,) = await drain_events(events, gb.PeerDown)
        assert reason in down.reason


@pytest.mark.parametrize(("stop", "orders_left"), [("crash", 1), ("leave", 0)])
async def test_program_cleanup_takes_effect_only_on_graceful_shutdown(stop, orders_left):
    async def quoter(peer):
        await peer.submit(limit())
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await peer.cancel_orders()

    async with testing.open_cluster(GENESIS, 2, programs={0: quoter}) as cluster:
        await trio.sleep(1)
        await getattr(cluster, stop)(0)
        await trio.sleep(1)
        assert len(cluster.peers[1].book("ONE").orders) == orders_left


@pytest.mark.parametrize(("store", "entries"), [("kept", 8), ("stale", 4), ("lost", 0)])
async def test_peer_restarts_with_kept_stale_or_lost_store(store, entries):
    async with testing.open_cluster(GENESIS, 1) as cluster:
        for _ in range(8):
            await cluster.peers[0].submit(limit())
        await cluster.leave(0)
        assert (await cluster.restart(0, store)).entry_count == entries


@pytest.mark.long
@pytest.mark.parametrize("options", [{"rejoin": True}, {}])
async def test_lost_store_without_witnesses_needs_no_rejoin(options):
    """Only peer 1 holds the first order, and it is out of reach for ten seconds."""
    async with testing.open_cluster(GENESIS, 3) as cluster:
        cluster.partition({0, 1})
        await cluster.peers[0].submit(limit())
        await trio.sleep(1)
        await cluster.crash(0)
        cluster.partition({0, 2})
        peer = await cluster.restart(0, "lost", **options)
        cluster.start_soon(0, peer.submit, limit())
        await trio.sleep(10)
        cluster.heal()
        await trio.sleep(60)
        holder = cluster.peers[1]
        assert (len(holder.book("ONE").orders), len(holder.proofs())) == (2, 0)


@pytest.mark.parametrize("options", [{}, {"dialable": [0]}])
async def test_only_peer_does_not_start_alone_if_it_rejoins(options):
    async with testing.open_cluster(GENESIS, 1, **options) as cluster:
        await cluster.crash(0)
        assert not (await cluster.restart(0, "lost", rejoin=True)).can_submit


async def test_full_disk_refuses_orders_until_it_has_room():
    async with testing.open_cluster(GENESIS, 1) as cluster:
        cluster.set_store_failing(0, True)
        with pytest.raises(gb.WriteRolledBack, match="the disk is full"):
            await cluster.peers[0].submit(limit())
        cluster.set_store_failing(0, False)
        await cluster.peers[0].submit(limit())


async def test_clock_offset_is_measured_by_other_peers():
    async with testing.open_cluster(GENESIS, 2) as cluster:
        cluster.set_clock_offset(0, 30)
        await trio.sleep(10)
        (link,) = cluster.peers[1].links()
        assert link.clock_offset_s == pytest.approx(30, abs=0.1)


async def test_open_cluster_adapts_members_and_clocks_to_the_genesis():
    genesis = CLUB.changed(start=datetime(2031, 5, 1, tzinfo=UTC))
    async with testing.open_cluster(genesis, 3) as cluster:
        assert set(cluster.genesis.members) == {peer.peer_id for peer in cluster.peers}
        assert len(cluster.genesis.witnesses) == 2
        assert (await cluster.peers[2].place(limit())).order.time.year == 2031


@pytest.mark.long
async def test_membership_changes_wait_for_offline_witnesses():
    async with testing.open_cluster(CLUB, 4, witnesses=4) as cluster:
        old_id = cluster.peers[3].peer_id
        await cluster.crash(2)
        await cluster.crash(3)
        new_id = (await cluster.restart_with_new_key(3)).peer_id
        guest_index = await cluster.join(witness=True)
        with pytest.raises(gb.NotConverged, match="the witnesses have yet to replace"):
            await cluster.wait_until_converged(10)

        await cluster.restart(2)
        await cluster.wait_until_converged()
        guest_id, witnesses = (
            cluster.peers[guest_index].peer_id,
            cluster.peers[0].membership.witnesses,
        )
        assert new_id in witnesses and guest_id in witnesses and old_id not in witnesses

        cluster.remove(guest_index)
        await cluster.wait_until_converged()
        assert guest_id not in cluster.peers[0].membership.members
        assert cluster.members == cluster.peers[:4]


async def test_custom_store_survives_a_crash(tmp_path):
    paths = (tmp_path / str(number) for number in range(9))
    async with testing.open_cluster(GENESIS, 2, store=lambda: PickledStore(next(paths))) as cluster:
        await cluster.peers[0].submit(limit())
        await cluster.crash(0)
        assert len((await cluster.restart(0)).orders()) == 1
    assert (tmp_path / "0").exists()


async def test_only_the_librarys_log_records_are_prefixed_with_the_peer_index(caplog):
    async def talker(peer):
        logging.getLogger("bot").warning("%d %% done", 5)

    factory = logging.getLogRecordFactory()
    with caplog.at_level(logging.INFO):
        async with testing.open_cluster(GENESIS, 2, programs={1: talker}) as cluster:
            await cluster.crash(0)
            await trio.sleep(10)
    assert {message[:8] for message in caplog.messages} == {"peer 0: ", "peer 1: ", "5 % done"}
    assert "peer 1: logs: 5 % done" in str(cluster.timeline)
    assert logging.getLogRecordFactory() is factory


async def test_exceptions_propagate_without_exception_groups():
    async def broken(peer):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            raise KeyError("in the program")

    with pytest.raises(KeyError, match="in the program"):
        async with testing.open_cluster(GENESIS, 2, programs={0: broken}):
            await trio.sleep_forever()
    with pytest.raises(KeyError, match="in the block"):
        async with testing.open_cluster(GENESIS, 2):
            raise KeyError("in the block")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"witnesses": 3}, "witnesses=3 of 2 peers"),
        ({"programs": {2: print}}, "a program for peer 2; peers are 0 to 1"),
        ({"programs": [print]}, "give them by peer index"),
        ({"programs": {0: None}}, "give an async function"),
        ({"store": "disk"}, "store='disk'; give 'memory', 'sqlite'"),
        ({"alone": True}, "unknown argument alone="),
    ],
)
async def test_open_cluster_rejects_invalid_arguments(options, message):
    with pytest.raises(gb.UsageError, match=message):
        async with testing.open_cluster(GENESIS, 2, **options):
            pass


async def test_invalid_cluster_call_raises_with_the_reason():
    async with testing.open_cluster(GENESIS, 2) as cluster:
        with pytest.raises(gb.UsageError, match="peer 0 is running; crash"):
            await cluster.restart(0)
        with pytest.raises(gb.UsageError, match="there is no peer 2"):
            await cluster.crash(2)
        with pytest.raises(gb.UsageError, match="give groups of peers"):
            cluster.partition(0)
        with pytest.raises(gb.NoFinality, match="has no witnesses"):
            cluster.remove(1)


async def test_proposed_name_reaches_every_peer():
    async with testing.open_cluster(GENESIS, 4, witnesses=4) as cluster:
        key = cluster.peers[3].peer_id
        cluster.propose(gb.Name(key, "dave"))
        await cluster.wait_until_converged()
        assert {peer.all_names[key] for peer in cluster.peers} == {"dave"}


async def test_peers_can_be_read_while_another_is_joining():
    async with testing.open_cluster(GENESIS, 1) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.join)
        while len(cluster.peers) == 1:
            await trio.lowlevel.checkpoint()
        assert cluster.peers == cluster.members


async def test_only_the_clusters_own_stores_skip_flushing_the_drive(tmp_path, monkeypatch):
    def levels(peer):
        """Return SQLite's `synchronous` for the logs and the ledger: 0 is off, and 2 is full."""
        opened = peer._driver.writer._store
        with closing(_connect(opened.ledger.file.path)) as ledger:
            files = opened._file._connection, ledger
            return [file.execute("PRAGMA synchronous").fetchone()[0] for file in files]

    synced = []
    monkeypatch.setattr("gossipbook.util.disk.sync_descriptor", synced.append)
    own_store = partial(gb.SqliteStore, tmp_path / "own.db")
    async with testing.open_cluster(GENESIS, 1, store="sqlite") as cluster:
        assert levels(cluster.peers[0]) == [0, 0] and not synced
        async with testing.open_cluster(GENESIS, 1, store=own_store) as other:
            assert levels(other.peers[0]) == [2, 2]
