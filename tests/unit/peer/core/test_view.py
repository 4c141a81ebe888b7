"""``PeerView``: reads apply pending entries and return snapshots, on trio and in simulation."""

import copy
import pickle
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import FrozenInstanceError
from typing import Any

import pytest
import trio
from reference.authors import GENESIS as AUTHORS_GENESIS
from reference.authors import START_MS, TestAuthor, at
from support.scenario import GENESIS, cluster_of, limit
from support.several_logs import ann_after_lost_stores, bid
from support.tiny_windows import tiny_windows
from support.trio_peers import keypair, linked_peers, raw_connection, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.remote_log import remote_log
from gossipbook.log.entry import encode_run
from gossipbook.market_data.columns import columns
from gossipbook.peer.core.view import (
    LinkStatus,
    have_equal_books,
    link_status,
)
from gossipbook.randomness import SeededRandom
from gossipbook.replica.replica import Replica
from gossipbook.sim import peer_key
from gossipbook.sim.corruption import corrupt
from gossipbook.storage.restoring import new_replica
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

ALICE, BOB = keypair(1).peer_id, keypair(2).peer_id
SECOND = 1_000_000


# ------------------------------------------------------------------ reading


@virtual_time
async def test_reads_apply_all_received_entries_first() -> None:
    """Without subscribers, pending entries would otherwise be applied only after 100 ms."""
    async with linked_peers(2) as (alice, bob):
        await alice.submit(limit("sell", 100, 2))
        await until(lambda: bob.replica.entry_count == 1, "bob has it")
        assert bob.replica.has_pending_work
        (ask,) = bob.book("ONE").asks
        assert (ask.price, ask.quantity) == (100, 2)
        for read in (
            lambda: bob.trades("ONE"),
            lambda: bob.commands("ONE"),
            lambda: bob.root,
            lambda: bob.order(gb.OrderId("ONE", ALICE, 0, 0)),
            lambda: bob.statistics(),
        ):
            length = alice.entry_count
            await alice.submit(limit())
            await until(lambda length=length: bob.replica.entry_count > length, "bob has that, too")
            assert bob.replica.has_pending_work
            read()
            assert not bob.replica.has_pending_work


@virtual_time
async def test_returned_books_and_lists_are_snapshots() -> None:
    async with linked_peers(1) as (alice,):
        await alice.submit(limit("sell", 100, 2))
        book, trades, commands = alice.book("ONE"), alice.trades("ONE"), alice.commands("ONE")
        root = book.root
        await alice.submit(limit("buy", 100, 1))
        assert [level.quantity for level in book.asks] == [2]
        assert book.root == root != alice.book("ONE").root
        assert (len(trades), len(commands)) == (0, 1)
        assert (len(alice.trades("ONE")), len(alice.commands("ONE"))) == (1, 2)


@virtual_time
async def test_lookup_raises_for_bad_arguments_but_not_for_an_unknown_order() -> None:
    async with linked_peers(1) as (alice,):
        await alice.submit(limit())
        for read in (alice.book, alice.trades, alice.commands):
            with pytest.raises(gb.UnknownMarket, match=r"THREE.*ONE.*TWO"):
                read("THREE")
        invalid_ids: list[Any] = ["ONE/abc/0/0", None, ("ONE", ALICE, 0, 0), 7]
        for invalid_id in invalid_ids:
            with pytest.raises(gb.UsageError, match="give an OrderId"):
                alice.order(invalid_id)
        for unknown in (("ONE", ALICE, 1, 0), ("ONE", ALICE, 0, 1), ("TWO", ALICE, 0, 0)):
            assert alice.order(gb.OrderId(*unknown)) is None


# ------------------------------------------------------------------ statistics


@virtual_time
async def test_statistics_are_an_independent_snapshot() -> None:
    async with linked_peers(2) as (alice, _):
        before = alice.statistics()
        sent = before.gossip.total_sent_bytes
        with pytest.raises(FrozenInstanceError):
            before.entries = 5  # type: ignore[misc]
        await alice.submit(limit())
        await trio.sleep(5)
        after = alice.statistics()
        assert (before.entries, after.entries) == (0, 1)
        assert before.gossip.total_sent_bytes == sent < after.gossip.total_sent_bytes
        before.gossip.sent_bytes.clear()
        assert alice.statistics().gossip == after.gossip, "the peer's counters are unaffected"


@virtual_time
async def test_statistics_count_queued_submissions_and_store_commits() -> None:
    async with (
        linked_peers(1, stores=[gb.MemoryStore(write_s=1)]) as (alice,),
        trio.open_nursery() as nursery,
    ):
        for _ in range(5):
            nursery.start_soon(alice.submit, limit())
        await trio.sleep(0.5)
        during = alice.statistics()
        assert (during.queued_submits, during.commits) == (4, 0), "and one is being written"
        await trio.sleep(2)
        after = alice.statistics()
        assert (after.queued_submits, after.commits, after.commit_times_s.count) == (0, 2, 2)
        assert after.commit_times_s.largest == 1


def test_statistics_count_rollbacks_and_busted_trades() -> None:
    """Both sides of a partition buy the same lot, and the earlier order gets it."""
    cluster = cluster_of(2, watched=True)
    cluster.submit(0, limit("sell", 100, 1))
    cluster.run_until_converged(30)
    cluster.partition({0})
    for index, count in enumerate((3, 2)):
        for _ in range(count):
            cluster.submit(index, limit("buy", 100, 1))
            cluster.run_for(0.01)
    cluster.run_for(1)  # pending entries are applied
    cluster.heal()
    cluster.run_until_converged(30)
    early, late = (peer.statistics() for peer in cluster.peers)
    assert (early.undone_commands, early.undo_depths.count, early.busted_trades) == (0, 0, 0)
    assert (early.deepest_undo, early.latest_undo) == (0, 0), "its own came first"
    assert late.undone_commands == late.undo_depths.total == 2
    assert (late.deepest_undo, late.latest_undo, late.busted_trades) == (2, 2, 1)
    assert late.undo_depths.cumulative()[:3] == [(1, 0), (2, 1), (5, 1)]


# ------------------------------------------------------------------ equal books


Disturb = Callable[[gb.MemoryNetwork, gb.Peer, trio.Nursery], Awaitable[None]]


async def more_entries(network: gb.MemoryNetwork, alice: gb.Peer, _: trio.Nursery) -> None:
    network.partition(["1"])
    await alice.submit(limit())


async def pending_submit(_: gb.MemoryNetwork, alice: gb.Peer, nursery: trio.Nursery) -> None:
    nursery.start_soon(alice.submit, limit())
    await trio.testing.wait_all_tasks_blocked()
    assert alice.running.own.in_flight and not alice.entry_count


async def future_dated_entry(network: gb.MemoryNetwork, alice: gb.Peer, _: trio.Nursery) -> None:
    """Give Alice a future-dated entry. It is in her log but not in her book, so only the frontiers
    differ.
    """
    network.partition(["1"])
    author = TestAuthor(9, GENESIS)
    author.write(hlc=round((VIRTUAL_EPOCH_S + 20) * 1_000) << 16)
    async with raw_connection(network, 8, dial="0") as sender:
        await sender.send(News((encode_run(author.entries),)))
        await until(lambda: alice.replica.entry_count == 1, "alice holds it")
    assert alice.statistics().held_back_entries == 1


async def corrupt_book(_: gb.MemoryNetwork, alice: gb.Peer, __: trio.Nursery) -> None:
    """Corrupt a book, so that Alice and Bob have the same entry but different books."""
    await alice.submit(limit("buy", 90, 9))
    await trio.sleep(5)
    engine = alice.replica.market("ONE").engine
    assert corrupt(engine, "book", SeededRandom(1))
    engine.scrub(16)  # so that the corruption shows in the root


@pytest.mark.parametrize(
    "disturb", [more_entries, pending_submit, future_dated_entry, corrupt_book]
)
@virtual_time
async def test_peers_compare_unequal_while_their_entries_or_books_differ(disturb: Disturb) -> None:
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with (
        linked_peers(2, network=network, stores=[store]) as (alice, bob),
        trio.open_nursery() as nursery,
    ):
        assert have_equal_books([alice, bob])
        store.write_s = 1 if disturb is pending_submit else 0
        await disturb(network, alice, nursery)
        assert not have_equal_books([alice, bob])
        assert have_equal_books([bob])
        network.heal()
        with trio.fail_after(60):
            await gb.wait_until_equal([alice, bob])
        assert alice.replica.entry_count == bob.replica.entry_count == 1


@pytest.mark.long
def test_divergences_and_forks_are_counted() -> None:
    cluster = cluster_of(3, seed=2)
    for number in range(6):
        cluster.submit(number % 3, limit("sell", 100 + number, 2))
    cluster.run_for(5)
    cluster.corrupt(0, "ONE")
    cluster.run_for(60)
    healed = cluster.peers[0].statistics()
    assert healed.divergences["healed"] == 1 and healed.fork_proofs == 0
    events = [event for event in cluster.peers[0].events if isinstance(event, gb.Divergence)]
    assert sum(healed.divergences.values()) == len(events)
    healed.divergences.clear()
    assert cluster.peers[0].statistics().divergences["healed"] == 1, "what was read is a copy"
    cluster.equivocate(2)
    cluster.run_for(10)
    assert [peer.statistics().fork_proofs for peer in cluster.peers[:2]] == [1, 1]


# ------------------------------------------------------------------ links, counted by hand


def open_link(config: GossipConfig | None = None) -> Link:
    """Return a link to Bob that was opened at 10 s."""
    return Link(1, BOB, None, dialled=False, config=config or GossipConfig(), opened_us=10**7)


def replica_with(*authors: TestAuthor) -> Replica:
    replica = new_replica(AUTHORS_GENESIS)
    for author in authors:
        replica.add(author.entries, local_ms=START_MS + 10_000)
    return replica


def author(number: int, entries: int) -> TestAuthor:
    writer = TestAuthor(number)
    for seq in range(entries):
        writer.write(hlc=at(seq))
    return writer


def status_of(link: Link, replica: Replica, **options: int) -> LinkStatus:
    arguments = {"now_us": 12 * SECOND, "queued_bytes": 0, "book_equal": None} | options
    return link_status(link, replica, address=b"bob:7000", **arguments)


def test_phi_is_shown_in_whole_units() -> None:
    link = open_link()
    assert status_of(link, replica_with()).phi == 0
    link.phi_milli = 1_736
    assert status_of(link, replica_with()).phi == pytest.approx(1.736)


def test_entries_ahead_and_behind_are_summed_per_author() -> None:
    both, longer, shorter, unknown_there = (author(number, 4) for number in range(1, 5))
    link = open_link()
    link.has_sent_frontier = True
    link.logs = {
        both.author: remote_log(4, 4),
        longer.author: remote_log(9, 9),  # they have 5 more
        shorter.author: remote_log(0, 1),  # they lack 3
        keypair(77).peer_id: remote_log(2, 2),  # an author unknown to this peer
    }
    status = status_of(link, replica_with(both, longer, shorter, unknown_there))
    assert (status.entries_ahead, status.entries_behind) == (5 + 2, 3 + 4)


def test_entries_beyond_a_fork_count_as_neither_ahead_nor_behind() -> None:
    """The author forked at seq 2, so only two of its entries count, whatever a peer claims."""
    equivocator = author(1, 4)
    other = equivocator.branch(2)
    other.write(hlc=at(99))
    replica = replica_with(equivocator)
    replica.add(other.entries, local_ms=START_MS + 10_000)
    assert replica.head(equivocator.author).forked_at == 2 == replica.entry_count
    link = open_link()
    link.has_sent_frontier = True
    for claimed, expected in ((4, (0, 0)), (2, (0, 0)), (1, (0, 1)), (0, (0, 2))):
        link.logs = {equivocator.author: remote_log(claimed, claimed)}
        status = status_of(link, replica)
        assert (status.entries_ahead, status.entries_behind) == expected


@pytest.mark.long
def test_link_status_shows_whether_the_books_are_equal() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, seed=1)
    for number in range(6):
        cluster.submit(number % 3, limit("sell", 100 + number, 2))
    cluster.run_for(10)
    assert [link.book_equal for link in cluster.peers[0].links()] == [True, True]
    assert cluster.corrupt(1, "ONE")
    corrupted, seen = cluster.peers[1].peer_id, set()
    for _ in range(600):  # until peer 1 has replayed its history, which one of the others notices
        cluster.run_for(0.1)
        links = [link for index in (0, 2) for link in cluster.peers[index].links()]
        seen |= {(link.peer_id == corrupted, link.book_equal) for link in links}
    assert seen == {(True, True), (True, False), (False, True)}
    assert all(link.book_equal for link in links)


# ------------------------------------------------------------------ links of running peers


@virtual_time
async def test_link_status_has_peer_address_latency_and_lag() -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.04, 0.04)))
    async with linked_peers(2, network=network) as (alice, bob):
        await trio.sleep(5)
        (to_bob,), (to_alice,) = alice.links(), bob.links()
        assert (to_bob.peer_id, to_alice.peer_id) == (bob.peer_id, alice.peer_id)
        assert (to_bob.address, to_alice.address) == ("1", "0")
        assert (to_bob.dialled, to_alice.dialled) == (False, True)
        assert to_bob.round_trip_s == 0.08
        assert to_bob.clock_offset_s == pytest.approx(0, abs=0.001)
        assert 4.5 < to_bob.since_s < 7
        assert 0 <= to_bob.phi < 2
        assert (to_bob.entries_ahead, to_bob.entries_behind, to_bob.queued_bytes) == (0, 0, 0)
        assert (to_bob.book_equal, to_alice.book_equal) == (True, True)
    assert alice.links() == [], "a closed peer has no links"


@virtual_time
async def test_pickling_a_receipt_freezes_its_count_of_acknowledging_peers() -> None:
    async with linked_peers(3) as (alice, *_):
        receipt = await alice.submit(limit())
        early = pickle.loads(pickle.dumps(receipt))
        await until(lambda: receipt.seen_by() == 2, "both have it")
        assert early == receipt == copy.deepcopy(receipt) == copy.copy(receipt)
        assert "seen_by" not in repr(receipt)
        assert (early.seen_by(), copy.deepcopy(receipt).seen_by()) == (0, 2)
        assert pickle.loads(pickle.dumps(receipt)).seen_by() == 2
        assert pickle.loads(pickle.dumps(early)).seen_by() == 0


@virtual_time
async def test_name_of_gives_the_name_or_eight_hex_digits() -> None:
    async with gb.open_peers(GENESIS, 1) as (peer,):
        peer.names[ALICE] = "alice"
        assert (peer.name_of(ALICE), peer.name_of(BOB)) == ("alice", BOB.hex()[:8])
        not_keys: list[Any] = ["alice", ALICE.hex(), ALICE[:4], None]
        for not_a_key in not_keys:
            with pytest.raises(gb.UsageError, match="give a peer_id"):
                peer.name_of(not_a_key)


def test_own_trades_follow_a_rollback() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3)
    alice, bob, carol = cluster.peers
    cluster.submit(alice.index, limit("sell", 10, 1))
    cluster.run_until_converged()
    cluster.partition([carol.index])
    for buyer in carol, bob:
        cluster.submit(buyer.index, limit("buy", 10, 1))
        cluster.run_for(1)
    assert [trade.buyer for trade in alice.trades("ONE", own=True)] == [bob.peer_id]
    assert bob.trades("ONE", own=True) == alice.trades("ONE")
    cluster.heal()
    cluster.run_until_converged()
    assert [trade.buyer for trade in alice.trades("ONE", own=True)] == [carol.peer_id]
    assert bob.trades("ONE", own=True) == []
    with pytest.raises(gb.NoFinality):
        alice.trades("ONE", own=True, final=True)


def test_position_and_available_take_a_name_or_a_hex_id_and_refuse_anything_else() -> None:
    market = gb.Market("ONE", funds={peer_key(index): gb.Funds(10, 500) for index in (0, 1)})
    cluster = gb.sim.Cluster(gb.Genesis("club", [market]), peers=2)
    reader, buyer = cluster.peers
    reader.names[buyer.peer_id] = "cat"
    cluster.submit(0, gb.LimitOrder("ONE", "sell", price=50, quantity=4))
    cluster.submit(1, gb.LimitOrder("ONE", "buy", price=50, quantity=4))
    cluster.run_until_converged()
    for author in (buyer.peer_id, buyer.peer_id.hex(), "cat", "Cat"):
        assert reader.position("ONE", author).quantity == 4
        assert reader.available("ONE", author) == gb.Funds(14, 300)
    wrong: Any
    for wrong in ("dog", "", buyer.peer_id.hex()[:8], b"cat", 1, buyer):
        for read in (reader.position, reader.available):
            with pytest.raises(gb.UsageError, match=r"unknown member|invalid author="):
                read("ONE", wrong)


@virtual_time
@pytest.mark.parametrize("is_packed", [False, True])
async def test_newest_orders_of_several_logs_are_those_with_the_latest_times(is_packed) -> None:
    runs = [[price, price + 1] for price in range(10, 30, 2)]
    with tiny_windows() if is_packed else nullcontext():
        async with ann_after_lost_stores(*runs) as (ann, bob):
            assert [order.price for order in ann.orders(last=3)] == [27, 28, 29]
            for _ in range(30):  # so that all her orders are carried into a later segment
                await bob.submit(bid(1))
                await trio.sleep(1)
            await bob.submit(gb.MarketOrder("TEA", "sell", quantity=20))
            await gb.wait_until_equal([ann, bob])
            for last in 1, 3, 20:
                closed = ann.orders(closed=True, last=last)
                assert [order.price for order in closed] == [*range(30 - last, 30)]
            assert [fill.price for fill in ann.fills("TEA", last=2)] == [11, 10]
            assert ann.position("TEA").quantity == 20
            assert ann.statistics().authors == 2


@virtual_time
async def test_long_numbers_stay_text_in_json_and_columns() -> None:
    async with ann_after_lost_stores([10]) as (ann, _):
        (order,) = ann.orders()
        assert order.order_id.seq > 2**53
        text = str(order.order_id)
        assert gb.to_jsonable(order)["order_id"] == columns([order])["order_id"][0] == text
        assert gb.to_jsonable(order.order_id.seq) == str(order.order_id.seq)
