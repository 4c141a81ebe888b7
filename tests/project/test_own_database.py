"""The table of ``examples/own_database.py`` equals the peer's trades, whatever is rolled back."""

import runpy
import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager, closing
from decimal import Decimal

import pytest
import trio
from support.programs import ROOT
from support.virtual_time import virtual_time

import gossipbook as gb

EXAMPLE = ROOT / "examples/own_database.py"
PROGRAM = runpy.run_path(str(EXAMPLE))
TEA = runpy.run_path(str(ROOT / "examples/typed_market.py"))["TEA"]


@pytest.mark.long
@virtual_time
async def test_table_follows_rollbacks_while_running_and_while_stopped(tmp_path, monkeypatch):
    """Cat seems to get Ann's whole bid, until Bob's and then Dan's earlier offers arrive."""
    network = gb.MemoryNetwork(seed=1)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gb, "TlsTransport", network.transport)

    def table():
        with closing(sqlite3.connect("eve.sqlite")) as database:
            return rows_of(database)

    async with AsyncExitStack() as stack:
        ann, bob, cat, dan = [
            await stack.enter_async_context(open_trader(network, name))
            for name in ("ann", "bob", "cat", "dan")
        ]
        await ann.submit(order("buy", 5))
        await gb.wait_until_equal([ann, bob, cat, dan])
        network.partition([bob], [dan])
        for seller, quantity in (dan, 3), (bob, 2), (cat, 5):
            await seller.submit(order("sell", quantity))
            await trio.sleep(1)

        async with running_example():
            assert table() == trades_of(ann)
            assert sales_in(table()) == {cat.peer_id: 5}
            (first_id,) = table()

            network.partition([dan])
            await gb.wait_until_equal([ann, bob, cat])
            await trio.sleep(10)
            assert table() == trades_of(ann)
            assert sales_in(table()) == {bob.peer_id: 2, cat.peer_id: 3}
            assert table()[first_id][-1] == 3  # the same id, with another quantity

        network.heal()
        await gb.wait_until_equal([ann, bob, cat, dan])
        assert table() != trades_of(ann)
        async with running_example():
            assert table() == trades_of(ann)
            assert sales_in(table()) == {dan.peer_id: 3, bob.peer_id: 2}


@pytest.mark.long
@virtual_time
async def test_restart_drops_trades_that_the_peer_has_rolled_back_unseen():
    """The peer's store is ahead of the table, as after a crash between their two writes."""
    genesis = gb.Genesis("two", [gb.Market("JAM"), TEA])
    network = gb.MemoryNetwork(seed=1)
    async with gb.open_peers(genesis, 2, network=network) as (ann, bob):
        bid = await ann.submit(order("buy", 1))
        await ann.submit([order("buy", 1, "JAM"), order("sell", 1, "JAM")])
        await gb.wait_until_equal([ann, bob])
        network.partition([ann])
        await ann.submit(gb.CancelOrder(bid.order_id))
        await trio.sleep(1)
        await bob.submit(order("sell", 1))
        with closing(new_database()) as database:
            await keep_for_a_second(bob, database)
            assert rows_of(database) == trades_of(bob) and len(trades_of(bob)) == 2

            network.heal()
            await gb.wait_until_equal([ann, bob])
            await keep_for_a_second(bob, database)
            assert rows_of(database) == trades_of(bob) and len(trades_of(bob)) == 1


@pytest.mark.long
@virtual_time
async def test_reader_that_has_lagged_subscribes_again(monkeypatch):
    subscribe, subscriptions = gb.Peer.subscribe, []

    @asynccontextmanager
    async def subscribe_and_read_late(peer):
        async with subscribe(peer, buffer=1) as updates:
            subscriptions.append(updates)
            await trio.sleep(0.3)
            yield updates

    monkeypatch.setattr(gb.Peer, "subscribe", subscribe_and_read_late)
    async with gb.open_peers(gb.Genesis("one", [TEA]), 1) as (peer,):
        with closing(new_database()) as database:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(keep_for_a_second, peer, database)
                for _ in range(5):
                    await trio.sleep(0.02)
                    await peer.submit([order("buy", 1), order("sell", 1)])
            assert len(subscriptions) == 2
            assert rows_of(database) == trades_of(peer) and len(trades_of(peer)) == 5


@pytest.mark.long
@virtual_time
async def test_open_query_does_not_block_the_example(tmp_path, monkeypatch):
    network = gb.MemoryNetwork(seed=1)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gb, "TlsTransport", network.transport)
    async with open_trader(network, "ann") as ann, running_example():
        with closing(sqlite3.connect("eve.sqlite")) as reader:
            reader.execute("BEGIN")
            assert rows_of(reader) == {}
            await ann.submit([order("buy", 1), order("sell", 1)])
            await trio.sleep(1)
            reader.rollback()
            assert rows_of(reader) == trades_of(ann) and len(trades_of(ann)) == 1


@pytest.mark.long
@virtual_time
async def test_lost_store_does_not_empty_the_table(tmp_path, monkeypatch):
    network = gb.MemoryNetwork(seed=1)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gb, "TlsTransport", network.transport)
    async with open_trader(network, "ann") as ann:
        await ann.submit([order("buy", 1), order("sell", 1)])
        async with running_example():
            trades = trades_of(ann)
    for file in tmp_path.glob("eve.db*"):
        file.unlink()
    async with running_example():
        with closing(sqlite3.connect("eve.sqlite")) as database:
            assert rows_of(database) == trades and len(trades) == 1


@virtual_time
async def test_network_with_witnesses_leaves_the_table_as_it_is():
    key = gb.Keypair.generate()
    with closing(new_database()) as database:
        async with gb.open_peers(gb.Genesis("one", [TEA]), 1) as (peer,):
            await peer.submit([order("buy", 1), order("sell", 1)])
            await keep_for_a_second(peer, database)
        async with gb.open_peer(gb.Genesis("one", [TEA], witnesses=[key.peer_id]), key) as peer:
            with pytest.raises(gb.UsageError, match=r"peer\.ledger"):
                await keep_for_a_second(peer, database)
        assert len(rows_of(database)) == 1


def open_trader(network, name):
    genesis, transport = gb.Genesis("exchange", [TEA]), network.transport(name)
    others = {"ann", "cat"} - {name}
    key = gb.Keypair.generate()
    return gb.open_peer(genesis, key, transport=transport, bootstrap=sorted(others), alone=True)


@asynccontextmanager
async def running_example():
    async with trio.open_nursery() as nursery:
        nursery.start_soon(PROGRAM["main"], "eve", "eve", ["ann"])
        await trio.sleep(10)
        yield
        nursery.cancel_scope.cancel()


async def keep_for_a_second(peer, database):
    with trio.move_on_after(1):
        await PROGRAM["keep_in_step"](peer, database)


def order(side, quantity, market="TEA"):
    return gb.LimitOrder(market, side, price=9, quantity=quantity)


def new_database():
    database = sqlite3.connect(":memory:")
    database.execute(PROGRAM["TABLE"])
    return database


def rows_of(database):
    rows = database.execute("SELECT id, market, buyer, seller, price, quantity FROM trades")
    return {
        trade_id: (market, bytes.fromhex(buyer), bytes.fromhex(seller), *map(Decimal, amounts))
        for trade_id, market, buyer, seller, *amounts in rows
    }


def trades_of(peer):
    return {
        trade.id: (trade.market, trade.buyer, trade.seller, trade.price, trade.quantity)
        for market in peer.genesis.markets
        for trade in peer.trades(market.symbol)
    }


def sales_in(rows):
    return {seller: quantity for _, _, seller, _, quantity in rows.values()}
