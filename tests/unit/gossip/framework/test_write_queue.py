"""When the write queue reports that everything queued is durable."""

from contextlib import suppress

import pytest
import trio
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, sell
from support.repetition import soak_except
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.continuation.migration import continue_store, replica_of
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.framework.component import NO_CHANGE, Context
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Persist
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.gossip.framework.write_queue import CoveringClock, Saved, WriteQueue
from gossipbook.log.seal import ACCEPT, Vote
from gossipbook.randomness import SeededRandom
from gossipbook.replica.stored import StoredState, Write
from gossipbook.sim import Cluster
from gossipbook.storage.restoring import new_replica


class Disk:
    """A write queue, whose writes the test completes."""

    def __init__(self):
        self.owner = TestAuthor(1)
        self.replica = new_replica(GENESIS, owner=self.owner.author)
        self._outbox = Outbox(encode_message)
        self.queue = WriteQueue(
            Context(
                own_id=self.owner.author,
                replica=self.replica,
                config=GossipConfig(),
                outbox=self._outbox,
                random=SeededRandom(1),
            ),
            CoveringClock(self.replica),
        )
        self.is_called_back = False

    def save_all(self):
        self.queue.save_now(Write(), lambda: setattr(self, "is_called_back", True))

    def requests(self):
        return [output for output in self._outbox.take() if isinstance(output, Persist)]

    def tokens(self):
        return [request.token for request in self.requests()]


def test_store_counts_as_failing_only_from_a_failed_write_until_one_succeeds():
    disk = Disk()
    assert not disk.queue.is_failing
    disk.save_all()
    disk.queue.failed(*disk.tokens())
    disk.queue.save()
    assert disk.queue.is_failing
    disk.queue.saved(*disk.tokens())
    assert not disk.queue.is_failing


def test_write_is_routine_unless_a_callback_or_a_recovery_has_changed_something():
    disk = Disk()
    for result, expected in (NO_CHANGE, Saved.ROUTINE), (None, Saved.NEWS):
        disk.queue.save_now(Write(votes_from=3), lambda result=result: result)
        assert disk.queue.saved(*disk.tokens()) is expected
    disk.queue.save_now(Write(votes_from=3), lambda: NO_CHANGE)
    disk.queue.failed(*disk.tokens())
    disk.queue.save()
    assert disk.queue.saved(*disk.tokens()) is Saved.NEWS
    disk.queue.save_own(Write([disk.owner.write()], signed=True))
    assert disk.queue.saved(*disk.tokens()) is Saved.OWN_ENTRY


def test_callback_of_an_empty_write_waits_for_the_retry_of_an_earlier_one():
    disk = Disk()
    disk.queue.save_now(Write(votes_from=3), lambda: None)
    disk.save_all()
    first, _ = disk.tokens()
    disk.queue.failed(first)
    disk.queue.save()
    assert not disk.is_called_back
    disk.queue.saved(*disk.tokens())
    assert disk.is_called_back


def test_callback_waits_for_recovered_entries_that_an_own_write_holds_back():
    disk = Disk()
    disk.queue.save_own(Write([TestAuthor(1).write()], signed=True))
    recovered = disk.owner.write()
    disk.replica.add([recovered], local_ms=START_MS)
    disk.queue.add([recovered])
    disk.queue.add_write(Write(votes_from=3))
    disk.save_all()
    for token in disk.tokens():
        disk.queue.saved(token)
    assert not disk.is_called_back
    disk.queue.save()
    disk.queue.saved(*disk.tokens())
    assert disk.is_called_back


def test_vote_is_not_stored_before_entries_that_an_own_write_holds_back():
    """A restart would send it."""
    disk = Disk()
    disk.queue.save_own(Write([TestAuthor(1).write()], signed=True))
    (own_token,) = disk.tokens()
    recovered, vote = disk.owner.write(), Vote(1, 0, ACCEPT, bytes(32), disk.owner.author)
    disk.replica.add([recovered], local_ms=START_MS)
    disk.queue.add([recovered])
    disk.queue.save_now(Write(votes=[vote]), lambda: None)
    assert disk.requests() == []
    disk.queue.saved(own_token)
    disk.queue.save()
    (request,) = disk.requests()
    assert (request.write.entries, request.write.votes) == ([recovered], [vote])


SHOP = gb.Genesis("shop", [gb.Market("TEA")])


def skewed_pair(skew_s, **options):
    """Return a cluster in which peer 0 offers tea, and its time is ``skew_s`` behind peer 1's.

    Two peers alone would keep the later clock, so each has a neighbour that confirms its own.
    """
    options |= {"topology": [(2, 0), (0, 1), (1, 3)], "store_delay": (0.02, 0.02)}
    cluster = Cluster(SHOP, peers=4, witnesses=0, seed=1, **options)
    for index in 1, 3:
        cluster.set_clock_offset(index, skew_s)
    cluster.run_for(20)
    cluster.submit(0, gb.LimitOrder("TEA", "sell", price=5, quantity=1_000))
    cluster.run_for(5)
    return cluster


def buy_tea(cluster, *, count=1, gap_s=0.01):
    for _ in range(count):
        cluster.submit_nowait(1, gb.LimitOrder("TEA", "buy", price=5, quantity=1))
        cluster.run_for(gap_s)


def record_writes(cluster, monkeypatch):
    """Return a list that receives the further writes of peer 0."""
    writes, add = [], StoredState.add

    def recording(store, write):
        if store is cluster.peers[0].store:
            writes.append(write)
        add(store, write)

    monkeypatch.setattr(StoredState, "add", recording)
    return writes


@pytest.mark.long
@pytest.mark.parametrize("skew_s", soak_except([0.6, 1, 29, 99], 0.6, 29))
def test_trade_carries_over_if_its_peer_is_killed_as_it_shows_it(skew_s):
    """With less skew, the entry trades within the 200 ms for which received ones are batched."""
    cluster = skewed_pair(skew_s)
    buy_tea(cluster)
    cluster.run_for(max(0, skew_s - 1))
    while not cluster.peers[0].position("TEA").sold:
        cluster.run_for(0.001)
    for index in range(4):
        cluster.crash(index)
    terms = cluster.genesis.changed(witnesses=[peer.peer_id for peer in cluster.peers[:2]])
    network = cluster.continue_network(0, terms)
    for index in range(2):
        cluster.restart(index, network=network)
        assert cluster.peers[index].statistics().trades == 1
    cluster.run_for(10)
    cluster.submit(0, gb.LimitOrder("TEA", "sell", price=6, quantity=1))


@pytest.mark.long
@pytest.mark.parametrize("tolerance_ms", [250, 1_000])
@pytest.mark.parametrize("gap_s", soak_except([0.01, 0.1, 0.21, 0.3], 0.01, 0.21))
def test_store_covers_every_shown_trade_of_a_series_at_all_times(gap_s, tolerance_ms):
    cluster = skewed_pair(4, settings=gb.ReplicaSettings(tolerance_ms=tolerance_ms))
    peer, shown = cluster.peers[0], 0
    buy_tea(cluster, count=8, gap_s=gap_s)
    while shown < 8:
        cluster.run_for(0.005)
        if peer.position("TEA").sold > shown:
            shown = peer.position("TEA").sold
            assert replica_of(cluster.genesis, peer.store, peer.peer_id).trade_count() >= shown


@pytest.mark.long
@pytest.mark.parametrize("idle_s", [0, 0.3, 0.6, 0.9])  # anti-entropy may set the timer too
def test_clock_advances_just_before_the_release_although_nobody_reads(idle_s):
    """The corrected clocks are 1 s apart, so the entry is released after 0.75 s."""
    cluster = skewed_pair(1)
    peer = cluster.peers[0]
    cluster.run_for(idle_s)
    before = peer.store.clock_high_water
    buy_tea(cluster, gap_s=0.1)
    cluster.crash(1)
    cluster.run_for(0.5)
    assert (len(peer.store.entries), peer.store.clock_high_water) == (2, before)
    cluster.run_for(0.14)
    assert replica_of(cluster.genesis, peer.store, peer.peer_id).trade_count() == 1
    assert peer.store.clock_high_water <= peer.store.entries[-1].hlc


@pytest.mark.long
def test_clock_is_stored_once_a_full_disk_has_room():
    cluster = skewed_pair(1)
    buy_tea(cluster, gap_s=0.4)
    peer = cluster.peers[0]
    for is_failing in True, False:
        peer.store.failing = is_failing
        cluster.run_for(5)
    assert replica_of(cluster.genesis, peer.store, peer.peer_id).trade_count() == 1


@pytest.mark.long
@pytest.mark.parametrize(("skew_s", "count"), [(0, 1), (1, 2), (3_600, 1)])
def test_only_a_release_costs_an_idle_peer_a_write(skew_s, count, monkeypatch):
    cluster = skewed_pair(skew_s)
    writes = record_writes(cluster, monkeypatch)
    buy_tea(cluster, gap_s=130)
    assert len([write for write in writes if not write.peers]) == count


@pytest.mark.long
@pytest.mark.parametrize("skew_s", soak_except([0.3, 1], 1))
def test_busy_peer_stores_the_clock_with_its_five_batches_per_second(skew_s, monkeypatch):
    cluster = skewed_pair(skew_s)
    writes = record_writes(cluster, monkeypatch)
    buy_tea(cluster, count=200, gap_s=0.02)
    assert 0 < len(writes) <= 20 and all(write.entries for write in writes)


@pytest.mark.long
def test_entry_that_is_held_briefly_waits_for_its_batch(monkeypatch):
    cluster = skewed_pair(0.35)
    writes = record_writes(cluster, monkeypatch)
    buy_tea(cluster, count=2, gap_s=0.12)
    cluster.run_for(1)
    assert [len(write.entries) for write in writes] == [2]


@pytest.mark.long
@virtual_time
async def test_short_run_repairs_a_store_whose_clock_was_left_behind():
    ann, bob, store = TestAuthor(1), TestAuthor(2), gb.MemoryStore()
    entries = [ann.write(sell(5), hlc=at(0)), bob.write(buy(5), hlc=at(30_000))]
    async with store.open(GENESIS, ann.author) as opened:
        await opened.write(Write(entries, clock_high_water=at(0)))
    with trio.move_on_after(1):
        async with gb.open_peer(
            GENESIS, ann.keypair, store=store, clock=lambda: START_MS / 1_000 + 60
        ):
            await trio.sleep_forever()
    async with store.open(GENESIS, ann.author) as opened:
        assert opened.stored.clock_high_water == at(30_000), "the wall clock may be wrong"
        terms = GENESIS.changed(witnesses=[ann.author])
        made = continue_store(GENESIS, opened.stored, ann.author, terms)
    following = StoredState(checkpoint=made.write.checkpoint)
    assert replica_of(made.genesis, following, ann.author).trade_count() == 1


@pytest.mark.long
@pytest.mark.parametrize("error", [None, KeyError], ids=["isolated", "after an error"])
@virtual_time
async def test_trade_that_is_read_just_before_closing_carries_over(error):
    ann, bob, store = TestAuthor(1), TestAuthor(2), gb.MemoryStore()
    entries = [ann.write(sell(5), hlc=at(0)), bob.write(buy(5), hlc=at(30_000))]
    async with store.open(GENESIS, ann.author) as opened:
        await opened.write(Write(entries, clock_high_water=at(0)))
    options = {"store": store, "clock": lambda: START_MS / 1_000 + trio.current_time()}
    if error:
        options["transport"] = gb.MemoryNetwork().transport()
    with suppress(KeyError):
        async with gb.open_peer(GENESIS, ann.keypair, **options) as peer:
            trio.lowlevel.current_clock().jump(60)  # the program blocks its loop
            assert peer.statistics().trades == 1
            if error:
                raise error
    async with store.open(GENESIS, ann.author) as opened:
        assert replica_of(GENESIS, opened.stored, ann.author).trade_count() == 1
