"""A reader that keeps up never lags, however many markets change at once.

These tests run in real time, in which the peer publishes between a reader's turns. They wait for
counts, and measure no time.
"""

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
import trio
import trio.testing
from support.repetition import repeated
from support.trio_peers import keypair, linked_peers
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook import aio
from gossipbook.cli.common.output import Names
from gossipbook.cli.prompt import notifications
from gossipbook.market_data import Depth
from gossipbook.peer.subscriptions import Subscription
from gossipbook.services.web.subjects import MarketSubject

pytestmark = pytest.mark.long

HANG_S = 120


def genesis_of(market_count):
    return gb.Genesis("shop", [gb.Market(f"M{index}") for index in range(market_count)])


def bids(genesis, price, **options):
    return [
        gb.LimitOrder(market.symbol, "buy", price=price, quantity=1, **options)
        for market in genesis.markets
    ]


async def bid_in_all(peer, **options):
    orders = bids(peer.genesis, 1, **options)
    for start in range(0, len(orders), 250):  # a list has at most 256 commands
        await peer.submit(orders[start : start + 250])


@asynccontextmanager
async def expecting(peers, event_count):
    """Read all markets at each peer, until so many events stand. A lag raises."""

    async def read(peer, task_status):
        async with peer.subscribe() as updates:
            task_status.started()
            count = 0
            while count < event_count:
                update = await anext(updates)
                count += len(update.events) - len(update.undone)

    with trio.fail_after(HANG_S):
        async with trio.open_nursery() as nursery:
            for peer in peers:
                await nursery.start(read, peer)
            yield


@pytest.mark.parametrize(("market_count", "list_count"), repeated([(40, 10), (20, 400)], in_ci=1))
@real_time
async def test_reader_keeps_up_with_lists_in_a_row(market_count, list_count):
    genesis = genesis_of(market_count)
    async with (
        linked_peers(2, genesis=genesis) as peers,
        expecting(peers, market_count * list_count),
    ):
        for price in range(1, list_count + 1):
            await peers[0].submit(bids(genesis, price))
            assert peers[0].root  # so that each list makes updates of its own


@real_time
async def test_reader_survives_a_heal_of_1000_markets():
    genesis, network = genesis_of(1_000), gb.MemoryNetwork()
    async with linked_peers(2, genesis=genesis, network=network) as peers, expecting(peers, 1_000):
        network.partition([peers[0]])
        await bid_in_all(peers[0])
        network.heal()


@real_time
async def test_reader_survives_an_expiry_in_1000_markets():
    genesis, now_s = genesis_of(1_000), 1_800_000_000

    def clock():
        return now_s  # it stands still, so that all orders end at the same time

    async with gb.open_peer(genesis, keypair(1), clock=clock) as peer, expecting([peer], 2_000):
        await bid_in_all(peer, expires=timedelta(seconds=1))
        assert peer.root
        now_s += 2


@real_time
async def test_reader_survives_cancel_orders_in_1000_markets():
    genesis = genesis_of(1_000)
    async with linked_peers(2, genesis=genesis) as peers, expecting(peers, 2_000):
        await bid_in_all(peers[0])
        await peers[0].cancel_orders()


@real_time
async def test_busy_market_does_not_overflow_behind_the_snapshots_of_1000():
    genesis = genesis_of(1_000)
    async with gb.open_peer(genesis, keypair(1)) as peer, expecting([peer], 400):
        for price in range(1, 401):
            await peer.submit(gb.LimitOrder("M0", "buy", price=price, quantity=1))
            peer.book("M0")


@real_time
async def test_stalled_reader_keeps_a_buffer_for_each_market_and_then_lags():
    genesis = genesis_of(40)
    async with (
        gb.open_peer(genesis, keypair(1)) as peer,
        peer.subscribe(buffer=3, history=False) as updates,
    ):
        for price in range(1, 11):
            await peer.submit(bids(genesis, price))
            assert peer.root
        for _ in range(3 * 40):
            await anext(updates)
        with pytest.raises(gb.SubscriberLagged):
            await anext(updates)


@real_time
async def test_reader_with_a_backlog_lets_other_tasks_run_and_can_be_cancelled():
    subscription = Subscription(1, range(160))
    await anext(subscription)
    with trio.CancelScope() as scope:
        scope.cancel()
        await anext(subscription)
    assert scope.cancelled_caught
    with trio.testing.assert_no_checkpoints():
        assert subscription.read_nowait() == 1
    with trio.testing.assert_checkpoints():
        assert [await anext(subscription) for _ in range(10)] == [*range(2, 12)]


@real_time
async def test_notifications_keep_up_with_lists_in_a_row(monkeypatch):
    monkeypatch.setattr(notifications, "BUFFER", 32)
    genesis, notices = genesis_of(20), []
    async with trio.open_nursery() as nursery, gb.open_peer(genesis, keypair(1)) as peer:
        news = notifications.News(peer, Names(peer), notices.append)
        nursery.start_soon(news.watch)
        await trio.testing.wait_all_tasks_blocked()
        for price in range(1, 101):
            async with news.answering:
                await peer.submit(bids(genesis, price))
                assert peer.root
    assert "lagged" not in [notice.kind for notice in notices]


@real_time
async def test_web_feeds_keep_up_with_lists_in_a_row():
    genesis, fed = genesis_of(20), []
    async with trio.open_nursery() as nursery, gb.open_peer(genesis, keypair(1)) as peer:
        for market in genesis.markets:
            subject = MarketSubject(peer, market.symbol, "1m", poll_s=lambda: 1.0)
            nursery.start_soon(subject.run, lambda message, _: fed.append(message))
        for price in range(1, 401):
            await peer.submit(bids(genesis, price))
            assert peer.root
    changed = {message["market"] for message in fed if message and message["type"] != "snapshot"}
    assert changed == {market.symbol for market in genesis.markets}


def test_asyncio_readers_keep_up_with_lists_in_a_row():
    genesis, list_count = genesis_of(20), 400

    async def trade(peer):
        """Run in trio's thread, and so as fast as the orders of other peers can arrive."""
        for price in range(1, list_count + 1):
            await peer.submit(bids(genesis, price))
            assert peer.root

    async def read_updates(updates):
        count = 0
        while count < 20 * list_count:
            count += len((await anext(updates)).events)

    async def read_depth(changes, depth):
        while len(depth.snapshot().bids) < list_count:
            await anext(changes)

    async def main():
        depth = Depth()
        async with (
            asyncio.timeout(HANG_S),
            aio.open_peer(genesis, keypair(1)) as peer,
            peer.subscribe() as updates,
            peer.subscribe("M0", aggregate=depth) as changes,
        ):
            await asyncio.gather(
                peer.call(trade), read_updates(updates), read_depth(changes, depth)
            )

    asyncio.run(main())


def test_asyncio_aggregate_fetches_its_whole_backlog_in_one_call():
    """A call to trio's thread for each update could not keep up with a busy market."""

    async def main():
        genesis, prices = genesis_of(1), []
        async with (
            aio.open_peer(genesis, keypair(1)) as peer,
            peer.subscribe("M0", aggregate=Depth(), buffer=8) as changes,
        ):
            for first_price in 1, 9:
                for price in range(first_price, first_price + 8):
                    await peer.submit(bids(genesis, price))
                    await peer.root()
                prices += (await anext(changes)).bids
            while len(prices) < 16:
                prices += (await anext(changes)).bids
        assert prices == [*range(1, 17)]

    asyncio.run(main())


def test_slow_reader_with_a_backlog_yields_and_keeps_its_timeout():
    clock, read = trio.testing.MockClock(), []

    async def read_slowly():
        with trio.move_on_after(0.1):
            async for item in Subscription(1, range(10_000)):
                read.append(item)
                clock.jump(0.005)

    trio.run(read_slowly, clock=clock)
    assert 20 <= len(read) <= 25
