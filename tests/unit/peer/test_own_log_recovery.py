"""``receipts``, ``cancel_orders`` and ``orders`` miss none of a peer's submitted orders, even after
a restart, a rollback or a network continuation.
"""

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

pytestmark = virtual_time


async def test_cancelling_all_orders_waits_until_the_own_log_is_recovered():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        placed = await cluster.peers[1].place(limit())
        await cluster.crash(1)
        peer = await cluster.restart(1, "lost")
        assert [cancel.order_id for cancel in await peer.cancel_orders()] == [placed.order.order_id]


async def test_cancelling_all_orders_fails_if_the_own_log_head_is_unconfirmed():
    async with testing.open_cluster(GENESIS, 2) as cluster:
        await cluster.crash(0)
        await cluster.crash(1)
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await (await cluster.restart(1, "lost")).cancel_orders()


async def test_cancelling_all_orders_covers_an_order_that_a_rollback_reopens():
    async with testing.open_cluster(GENESIS, 3, witnesses=1) as cluster:
        witness, maker, taker = cluster.peers
        await maker.place(limit("sell", 100))
        cluster.partition({0})
        await witness.place(limit("sell", 99))
        await taker.submit(limit("buy", 100))
        await trio.sleep(1)
        assert maker.orders() == [], "filled, for now"

        assert await maker.cancel_orders() == []
        entry_count = maker.entry_count
        assert await maker.cancel_orders() == [] and maker.entry_count == entry_count
        cluster.heal()
        await cluster.wait_until_converged()
        assert maker.position("ONE").sold == 0 and witness.book("ONE").orders == ()


async def test_acknowledged_order_is_listed_although_the_clock_was_set_back():
    offset_s = 0.0

    def clock():
        return 1_800_000_000 + trio.current_time() + offset_s

    async with gb.open_peer(GENESIS, keypair(1), clock=clock) as peer:
        await peer.submit(limit())
        offset_s = -0.4
        await peer.submit(limit())
        assert len(peer.orders()) == 2


@asynccontextmanager
async def first_start_after_continue(tmp_path):
    """Yield a member, and its store, with three orders that the old network never sealed."""
    genesis = GENESIS.changed(witnesses=[keypair(1).peer_id])
    store = gb.MemoryStore(write_s=0.5)
    async with linked_peers(2, genesis=genesis, stores=[tmp_path / "witness.db", store]) as peers:
        await peers[0].place(limit("sell", 200))
        await trio.sleep(3)
    async with gb.open_peer(genesis, keypair(2), store=store, alone=True) as member:
        for client_id in (1, 2, 3):
            await member.submit(limit(), client_id=client_id)
    following = gb.continue_network(tmp_path / "witness.db", tmp_path / "next.network")
    network = gb.MemoryNetwork()
    witness_options = {"transport": network.transport("witness"), "store": tmp_path / "witness.db"}
    member_options = {"transport": network.transport(), "store": store, "bootstrap": ["witness"]}
    async with (
        gb.open_peer(following, keypair(1), **witness_options),
        gb.open_peer(following, keypair(2), **member_options) as member,
    ):
        yield member, store


@pytest.mark.long
async def test_receipts_include_orders_resubmitted_to_a_continued_network(tmp_path):
    async with first_start_after_continue(tmp_path) as (member, _):
        assert len(await member.receipts(3)) == 1


async def test_cancelling_includes_orders_resubmitted_to_a_continued_network(tmp_path):
    async with first_start_after_continue(tmp_path) as (member, _):
        assert len(await member.cancel_orders()) == 3


@pytest.mark.long
async def test_caught_up_peer_has_all_its_orders_in_a_continued_network(tmp_path):
    async with first_start_after_continue(tmp_path) as (member, _):
        await member.wait_until_caught_up()
        assert len(member.orders()) == 3


async def test_full_disk_raises_an_error_without_hanging_in_a_continued_network(tmp_path):
    with trio.fail_after(60):
        async with first_start_after_continue(tmp_path) as (member, store):
            store.failing = True
            await trio.sleep(5)
            with pytest.raises(gb.WriteRolledBack):
                await member.receipts(3)


async def test_peer_with_a_full_disk_can_close_after_a_market_is_listed():
    genesis, store = GENESIS.changed(witnesses=[keypair(1).peer_id]), gb.MemoryStore()
    with trio.fail_after(60):
        async with linked_peers(2, genesis=genesis, stores=[None, store]) as (witness, _):
            store.failing = True
            await witness.approve(gb.ListMarket(gb.Market("THREE")))
            await trio.sleep(5)
    assert len(witness.genesis.markets) == 3


async def test_lone_peer_keeps_all_orders_submitted_during_a_market_listing():
    genesis = GENESIS.changed(witnesses=[keypair(1).peer_id])
    async with gb.open_peer(genesis, keypair(1), store=gb.MemoryStore(write_s=0.05)) as peer:
        await peer.approve(gb.ListMarket(gb.Market("THREE")))
        submitted = 0
        while len(peer.genesis.markets) == 2:
            await peer.submit(limit())
            submitted += 1
        with trio.fail_after(10):
            await peer.wait_until_caught_up()
        assert len(peer.orders()) == submitted


async def test_alone_and_rejoin_exclude_each_other() -> None:
    genesis = gb.Genesis(
        "club", [gb.Market("TEA")], [keypair(1).peer_id], witnesses=[keypair(1).peer_id]
    )
    with pytest.raises(gb.UsageError, match="both alone"):
        async with gb.open_peer(genesis, keypair(1), alone=True, rejoin=True):
            pass


@pytest.mark.long
async def test_cancelling_after_a_lost_store_waits_for_the_listing_of_an_orders_market():
    genesis = GENESIS.changed(witnesses=[keypair(1).peer_id])
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.05, 0.05)))
    member = partial(at_address, network, 2, "member", "witness", genesis=genesis)
    async with at_address(network, 1, "witness", genesis=genesis, alone=True) as witness:
        for _ in range(300):  # the seals before the listing take longer to fetch than the entries
            await witness.place(gb.MarketOrder("ONE", "buy", quantity=1))
        await witness.approve(gb.ListMarket(gb.Market("THREE")))
        async with member() as first:
            await first.wait_until_caught_up()
            await first.place(gb.LimitOrder("THREE", "buy", price=1, quantity=1))
        async with member() as second:
            assert len(await second.cancel_orders()) == 1
