"""With witnesses, one market of a family has its own ledger, bill and close. Its symbols and
references survive pruning, restarts, state sync and continuations.
"""

from contextlib import nullcontext
from datetime import timedelta

import pytest
import trio
from support.geneses import with_witness_terms
from support.tiny_windows import tiny_windows
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.ledger.query import Query
from gossipbook.peer.offline.backup import back_up
from gossipbook.peer.offline.signature_check import check_signatures
from gossipbook.peer.offline.stored_peer import open_whole_store

pytestmark = [virtual_time, pytest.mark.long]

ITEMS = gb.Market("ITEM/*", family=True)
HOURS = gb.Market("CPU/*", every=timedelta(hours=1), ahead=3)
SECONDS = gb.Market("CPU/*", every=timedelta(seconds=5), ahead=2)


def network_of(*markets, members=None):
    genesis = gb.Genesis("fleet", [gb.Market("TEA"), *markets], members)
    return with_witness_terms(genesis, checkpoint_every=16)


def buy(market, quantity=1, **options):
    return gb.LimitOrder(market, "buy", price=10, quantity=quantity, **options)


def sell(market, quantity=1, **options):
    return gb.LimitOrder(market, "sell", price=10, quantity=quantity, **options)


async def prune(peer):
    for _ in range(4):
        await peer.place(
            [gb.LimitOrder("TEA", "buy", price=1, quantity=1, time_in_force="ioc")] * 32
        )
        await trio.sleep(0.5)


def closed_orders(peer):
    orders = [order for order in peer.orders(closed=True) if order.ref]
    return [(order.order_id.market, order.ref, order.state, order.reason) for order in orders]


@pytest.mark.parametrize("witnesses", [1, 4])
async def test_labels_survive_pruning_and_a_restart(witnesses):
    genesis = network_of(ITEMS, HOURS)
    async with testing.open_cluster(genesis, 4, witnesses=witnesses) as cluster:
        host, _, seller, buyer = cluster.peers
        symbols = ["TEA", "ITEM/a", "ITEM/ab", HOURS.slot(host.now(), 2)]
        await seller.place([sell(symbol, 2, ref=f"offer {symbol}") for symbol in symbols])
        bids = [buy(symbol, ref="jöb") for symbol in symbols]
        results = await buyer.place(bids, client_id=1)
        await prune(host)
        await cluster.crash(3)
        buyer = await cluster.restart(3)
        assert buyer.trades("ITEM/*") == []
        assert closed_orders(buyer) == [(symbol, "jöb", "filled", None) for symbol in symbols]
        repeated = await buyer.place(bids, client_id=1)
        assert [result.fills for result in repeated] == [result.fills for result in results]
        for symbol in symbols:
            (trade,) = await seller.ledger(symbol)
            assert (trade.market, trade.maker_ref) == (symbol, f"offer {symbol}")
            assert trade.taker_ref == "jöb"
            assert (await buyer.bill(symbol)).bought == 1
        assert (await seller.ledger("ITEM/ab")).numbers == [1]


async def test_orders_that_close_in_skipped_history_keep_their_labels():
    async with testing.open_cluster(network_of(ITEMS, HOURS), 2, witnesses=1) as cluster:
        host, member = cluster.peers
        slot, unopened = HOURS.slot(host.now(), 2), HOURS.slot(host.now(), 9)
        offers = [sell("ITEM/a", ref="sold"), sell(slot, ref="cancelled")]
        sold, cancelled = [result.receipt.order_id for result in await member.place(offers)]
        await member.submit(
            [
                gb.CancelOrder(cancelled),
                gb.ReplaceOrder(sold._replace(market="ITEM/b"), price=7),  # is rejected
                buy(slot, time_in_force="ioc", ref="in time"),
                buy(unopened, time_in_force="ioc", ref="too early"),
            ]
        )
        while host.entry_count < member.entry_count:
            await trio.sleep(0.001)
        await cluster.crash(1)
        await host.place(buy("ITEM/a"))
        await prune(host)
        member = await cluster.restart(1)
        await trio.sleep(5)
        assert member.commands("CPU/*") == [], "state sync should have skipped the history"
        assert closed_orders(member) == [
            ("ITEM/a", "sold", "filled", None),
            (slot, "cancelled", "cancelled", "requested"),
            (slot, "in time", "cancelled", "ioc-remainder"),
            (unopened, "too early", "cancelled", None),  # it may have been rejected
        ]
        assert member.order(sold).price == 10


@pytest.mark.parametrize("witnesses", [1, 4])
async def test_bill_of_a_slot_is_complete_once_it_has_closed(witnesses):
    async with gb.open_peers(network_of(SECONDS), 4, witnesses=witnesses) as peers:
        *_, seller, buyer = peers
        slot = SECONDS.slot(buyer.now(), 1)
        closes = buyer.genesis.market(slot).closes
        await seller.place(sell(slot, 3))
        await buyer.place(buy(slot))
        await trio.sleep((closes - buyer.now()).total_seconds() - 1)
        later = SECONDS.slot(buyer.now(), 1)
        await seller.submit(sell(later, 7))
        await buyer.submit([buy(later, 7), buy(slot, 2)])
        await peers[0].wait_until_closed(slot)
        assert timedelta(seconds=2) <= buyer.now() - closes < timedelta(seconds=4)
        assert (await peers[0].bill(slot, member=buyer.peer_id)).bought == 3
        assert (await seller.bill("CPU/*")).sold == 10


async def test_own_bill_of_a_closed_slot_needs_no_link():
    async with testing.open_cluster(network_of(SECONDS), 2, witnesses=1) as cluster:
        host, member = cluster.peers
        slot = SECONDS.slot(host.now(), 1)
        await host.place(sell(slot))
        await member.place(buy(slot))
        await member.wait_until_closed(slot)
        await member.place(buy(SECONDS.slot(host.now(), 1)))  # can still trade, in another slot
        await cluster.crash(0)
        await trio.sleep(60)
        with trio.fail_after(1):
            assert (await member.bill(slot)).bought == 1


async def test_bill_of_a_slot_whose_blocks_are_gone_raises():
    keeps = {"keep_trades": timedelta(seconds=20)}
    async with gb.open_peers(network_of(SECONDS), 1, witnesses=1, **keeps) as (host,):
        slots = []
        for _ in range(2):
            await trio.sleep(60)
            slots.append(SECONDS.slot(host.now(), 1))
            await host.place([sell(slots[-1]), buy(slots[-1])])
            await prune(host)
        assert (await host.bill(slots[1])).bought == 1
        with pytest.raises(gb.HistoryUnavailable, match=f"{slots[0]} lacks trades 0 to 0"):
            await host.bill(slots[0])


async def test_newest_fills_of_all_markets_need_no_pruned_fill_of_a_quiet_one():
    async with gb.open_peers(network_of(ITEMS), 1, witnesses=1) as (host,):
        await host.place([sell("TEA"), buy("TEA")])
        await prune(host)
        await host.place([sell("ITEM/a"), buy("ITEM/a")])
        assert [fill.order_id.market for fill in host.fills(last=2)] == ["ITEM/a"] * 2
        with pytest.raises(gb.HistoryForgotten, match="history of TEA"):
            host.fills(last=3)


async def test_family_of_items_has_no_bill():
    async with gb.open_peers(network_of(ITEMS), 1, witnesses=1) as (host,):
        for bounds in ({}, {"end": 0}):
            with pytest.raises(gb.UsageError, match="has no bill; name one"):
                await host.bill("ITEM/*", **bounds)


async def test_new_key_has_its_members_accounts_in_each_slot():
    family = gb.Market("CPU/*", every=timedelta(hours=1), ahead=3, funds=gb.Funds(5, 100))
    genesis = network_of(family, members=[keypair(number).peer_id for number in (1, 2, 3)])
    async with testing.open_cluster(genesis, 3, witnesses=2) as cluster:
        host, _, old = cluster.peers
        slot, other = family.slot(host.now(), 1), family.slot(host.now(), 2)
        await host.place(sell(slot, 4))
        await old.place([buy(slot, 4), buy(other)])
        await cluster.crash(2)
        new = await cluster.restart_with_new_key(2)
        await cluster.wait_until_converged()
        await prune(host)
        assert [new.available(slot), new.available(other)] == [(9, 60), (5, 100)]
        assert new.position(slot) == await new.bill(slot) == (4, 0, 40, 0)


@pytest.fixture(params=["young", "packed", "witness"])
def kind(request):
    with tiny_windows() if request.param == "packed" else nullcontext():
        yield request.param


async def test_continuation_keeps_labels_and_may_add_a_family(tmp_path, kind):
    has_witness = kind == "witness"
    host_key, member_key = keypair(1).peer_id, keypair(2).peer_id
    funded = gb.Market("CPU/*", every=timedelta(hours=1), ahead=3, funds=gb.Funds(5, 100))
    old = gb.Genesis(
        "fleet", [ITEMS, funded], [host_key, member_key], witnesses=[host_key] * has_witness
    )
    network, stores = gb.MemoryNetwork(), [tmp_path / "host.db", tmp_path / "member.db"]

    def opened(number, genesis, *dialled):
        options = {"genesis": genesis, "store": stores[number - 1], "alone": not dialled or None}
        return at_address(network, number, str(number), *dialled, **options)

    old = with_witness_terms(old, checkpoint_every=16)
    async with opened(1, old) as host, opened(2, old, "1") as member:
        slot = funded.slot(host.now(), 2)
        await host.submit([sell("ITEM/a", 3, ref="offer"), sell(slot, 2)])
        await gb.wait_until_equal([host, member])
        await member.submit([buy("ITEM/a", ref="first"), buy(slot, 2, ref="slot")])
        for _ in range(20):
            await host.submit([buy("ITEM/filler", time_in_force="ioc")] * 4)
            await trio.sleep(1)
        assert member.replica.is_old == (kind == "packed")
    for changed in (gb.Market("ITEM/*", lot_size="0.1"), gb.Market("ITEM/*", every=HOURS.every)):
        terms = old.changed(markets=[changed, funded], witnesses=[host_key])
        with pytest.raises(gb.UsageError, match="cannot change"):
            gb.continue_network(stores[0], tmp_path / "next.network", terms)
    markets = [gb.Market("*", family=True), gb.Market("CPU/*"), gb.Market("ITEM/*")]
    terms = old.changed(markets=markets, witnesses=[host_key])
    new = gb.continue_network(stores[0], tmp_path / "next.network", terms)
    async with opened(1, new) as host, opened(2, new, "1") as member:
        assert closed_orders(member) == [
            ("ITEM/a", "first", "filled", None),
            (slot, "slot", "filled", None),
        ]
        assert (member.available(slot), member.position(slot).bought) == ((7, 80), 2)
        (fill,) = (await member.place(buy("ITEM/a", ref="second"))).fills
        assert (fill.ref, fill.other_ref) == ("second", "offer")
        assert (await member.place(buy("BTC"))).state == "open"
        if has_witness:
            assert [trade.taker_ref for trade in await host.ledger("ITEM/a")] == ["first", "second"]
        else:
            with pytest.raises(gb.HistoryForgotten, match="start=1"):
                await member.bill("ITEM/a")


async def test_backup_of_a_pruned_store_has_valid_signatures_and_all_labels(tmp_path):
    genesis = network_of(ITEMS).changed(witnesses=[keypair(1).peer_id], checkpoint_every=16)
    options = {"genesis": genesis, "store": tmp_path / "me.db", "alone": True}
    async with at_address(gb.MemoryNetwork(), 1, "host", **options) as host:
        await host.place([sell("ITEM/a", 2, ref="offer"), buy("ITEM/a", ref="bid")])
        await prune(host)
        await host.place(sell("ITEM/b", ref="recent"))
    with back_up(tmp_path / "me.db", tmp_path / "backup"):
        pass
    with open_whole_store(tmp_path / "backup" / "me.db") as (stored, ledger):
        assert (check_signatures(stored).problems, ledger.mismatch) == ([], None)
        assert {order.ref for order in stored.orders("ITEM/*")} == {"offer", "recent"}
        assert closed_orders(stored) == [("ITEM/a", "bid", "filled", None)]
        reading = ledger.peer._final_view.read_ledger("ITEM/a", None, Query())
        while (reference := reading.advance()) is not None:
            reading.supply(ledger.load(reference))
        assert [(trade.maker_ref, trade.taker_ref) for trade in reading.page] == [("offer", "bid")]
