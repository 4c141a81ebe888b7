"""Regression tests: failures found by the black-box checker, each reduced to a fixed scenario."""

from datetime import timedelta

import pytest
import trio
from campaigns.blackbox.history import History
from campaigns.blackbox.own_writes import check_order_is_read
from campaigns.blackbox.readers import read_page
from support.geneses import with_witness_terms
from support.scenario import GENESIS, limit
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim import filler

pytestmark = virtual_time

SMALL = with_witness_terms(GENESIS, checkpoint_every=8)


async def prune(peer, genesis=SMALL):
    """Submit filler commands until the connected peers have pruned all earlier history."""
    for _ in range(filler.INTERVALS):
        for batch in filler.batches(genesis, peer.peer_id):
            await peer.submit(batch)
        await trio.sleep(filler.INTERVAL_S)


async def test_offline_author_later_sees_no_wrong_status_for_a_rejected_order():
    async with testing.open_cluster(SMALL, 3, witnesses=1) as cluster:
        witness, relay, member = cluster.peers
        cluster.partition({0})
        order = gb.LimitOrder("ONE", "buy", price=100, quantity=1, expires=timedelta(seconds=1))
        order_id = (await member.submit(order)).order_id
        await trio.sleep(1)
        await cluster.leave(2)
        await trio.sleep(3)
        cluster.heal()
        await cluster.wait_until_converged()
        assert witness.order(order_id).state == "rejected"
        await prune(relay)

        member = await cluster.restart(2)
        await cluster.wait_until_converged()
        shown = member.order(order_id)
        assert (shown.state, shown.reason) in [("rejected", "expired"), ("cancelled", None)]


async def test_place_call_keeps_waiting_if_a_partition_interrupts_backfill():
    results = []

    async def buy(peer):
        results.append(await peer.place(limit("buy")))

    async with testing.open_cluster(SMALL, 2, witnesses=1, store_delay=(0.2, 0.2)) as cluster:
        witness, member = cluster.peers
        await witness.place(limit("sell"))
        cluster.partition({0}, one_way=True)
        cluster.start_soon(1, buy, member)
        await trio.sleep(1)
        await prune(witness)
        cluster.heal()
        while not (member.caught_up and member.position("ONE").bought):
            await trio.sleep(0.01)
        await trio.sleep(0.05)
        assert not results
        cluster.partition({0})
        await trio.sleep(30)
        cluster.heal()
        await trio.sleep(30)
    assert [result.state for result in results] == ["filled"]


async def test_peer_with_a_stale_store_does_not_misreport_a_replaced_order():
    async with testing.open_cluster(SMALL, 2, witnesses=1) as cluster:
        witness, member = cluster.peers
        order_id = (await member.place(limit("buy"))).order.order_id
        for _ in range(3):  # so that a backup of half the store's age has the order
            await member.place(limit("buy", market="TWO"))
        await member.submit(gb.ReplaceOrder(order_id, quantity=5))
        await cluster.wait_until_converged()
        await witness.place(gb.LimitOrder("ONE", "sell", price=100, quantity=2))
        await member.wait_until_final(await member.submit(gb.CancelOrder(order_id)))
        await cluster.leave(1)
        await prune(witness)

        member = await cluster.restart(1, "stale")
        assert member.order(order_id).quantity == 1
        await cluster.wait_until_converged()
        await trio.sleep(5)
        shown = member.order(order_id)
        assert shown is None or (shown.state, shown.filled) == ("cancelled", 2)


@pytest.mark.long
@pytest.mark.parametrize("later", ["taker still rests", "self-trades are allowed"])
async def test_self_trade_in_a_gap_is_not_shown_as_an_expiry(later):
    genesis = GENESIS.changed(markets=[gb.Market("ONE", self_trade="cancel-resting")])
    genesis = with_witness_terms(genesis, checkpoint_every=SMALL.checkpoint_every)
    async with testing.open_cluster(genesis, 3, witnesses=1) as cluster:
        witness, relay, member = cluster.peers
        order = gb.LimitOrder("ONE", "sell", price=100, quantity=1, expires=timedelta(seconds=10))
        order_id = (await member.submit(order)).order_id
        await cluster.wait_until_converged()
        cluster.partition({0})
        await member.submit(gb.LimitOrder("ONE", "buy", price=100, quantity=1))
        await trio.sleep(1)
        await cluster.leave(2)
        cluster.heal()
        await cluster.wait_until_converged()
        assert witness.order(order_id).reason == "self-trade"
        if later == "self-trades are allowed":
            await relay.submit(gb.LimitOrder("ONE", "sell", price=100, quantity=1))
            await witness.approve(gb.ListMarket(gb.Market("ONE", self_trade="allow")))
        await trio.sleep(10)
        await prune(relay, genesis)

        member = await cluster.restart(2)
        await cluster.wait_until_converged()
        await trio.sleep(5)  # for the ledger's blocks with its fills
        shown = member.order(order_id)
        assert shown.state == "cancelled" and shown.reason in ("self-trade", None)


async def test_wait_after_an_own_halt_is_not_put_off_by_the_listings_that_follow():
    async with testing.open_cluster(GENESIS, 1, witnesses=1, store_delay=(0.2, 0.2)) as cluster:
        (host,) = cluster.peers

        async def revise(**terms):
            await host.approve(gb.ListMarket(gb.Market("ONE", **terms)), force=True)

        await revise(closes=gb.HALTED)
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(host.wait_until_closed, "ONE")
                for cap in range(1, 9):  # each is signed before the previous one is sealed
                    await revise(max_open_orders=cap)
                assert host.genesis.market("ONE").closes == gb.HALTED
                await revise(closes=host.now() + timedelta(hours=1))


async def test_order_that_expires_during_a_sleep_leaves_the_depth_at_once_and_then_closes():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        peer = cluster.peers[0]
        order = gb.LimitOrder("ONE", "buy", price=100, quantity=1, expires=timedelta(seconds=5))
        receipt = await peer.submit(order)
        cluster.set_clock_offset(0, 3_600)
        cluster.set_clock_offset(1, 3_600)
        check_order_is_read(peer, receipt, None, History([], 0))
        assert (peer.depth("ONE"), peer.order(receipt.order_id).state) == (([], []), "open")
        await trio.sleep(2.5)
        assert peer.order(receipt.order_id).reason == "expired"


async def test_ledger_page_in_a_replay_pause_is_continued_by_the_next_page(monkeypatch):
    monkeypatch.setattr("gossipbook.replica.market.REPLAY_COST_US", 2_000_000)
    settings, history = gb.ReplicaSettings(free_undo=0), History([], 0)
    async with testing.open_cluster(GENESIS, 2, witnesses=1, settings=settings) as cluster:
        witness, member = cluster.peers
        for _ in range(2):  # the first rollback begins the pause, and the second waits for its end
            cluster.partition({0})
            await witness.place(limit("sell"))
            await member.submit(limit("buy"))
            member.book("ONE")  # applies the bid, which the sealed offer then displaces
            cluster.heal()
            await trio.sleep(5)
        assert member.finality.seal == witness.finality.seal
        first, second = await witness.ledger("ONE")
        page = await read_page(member, history, "ONE")
        assert (page, page.next) == ([first], 1)

        assert (await member.bill("ONE")).bought == first.quantity + second.quantity
        assert await read_page(member, history, "ONE", start=page.next) == [second]
        assert [read.paused_at for read in history.pages] == [2, None]


async def test_cancel_orders_just_after_a_halt_cancels_what_a_reopening_could_expose():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        witness, member = cluster.peers
        order_id = (await member.place(limit("sell"))).order.order_id
        await witness.approve(gb.ListMarket(gb.Market("ONE", closes=gb.HALTED)), wait=True)
        await cluster.wait_until_converged()
        await member.cancel_orders()
        assert member.commands("ONE")[-1].command == gb.CancelOrder(order_id)
