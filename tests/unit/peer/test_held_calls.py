"""``exposure`` and ``cancel_orders`` cover the calls that wait for a retry or for a listing."""

from contextlib import asynccontextmanager
from datetime import timedelta
from decimal import Decimal
from functools import partial

import pytest
import trio
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

pytestmark = virtual_time

GENESIS = gb.Genesis("held", [gb.Market("TEA"), gb.Market("JAM")])
FINER = gb.ListMarket(gb.Market("TEA", lot_size="0.1"))


def bid(quantity, market="TEA"):
    return gb.LimitOrder(market, "buy", price=10, quantity=quantity, expires=timedelta(hours=1))


async def start_call(nursery, peer, command, **options):
    nursery.start_soon(partial(peer.submit, command, retry=True, **options))
    await trio.sleep(0.1)


async def test_two_tasks_keep_a_shared_limit_on_a_full_disk():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        seller, bot = cluster.peers
        await seller.place(gb.LimitOrder("TEA", "sell", price=10, quantity=10))
        cluster.set_store_failing(1, True)
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                if room := 2 - bot.exposure("TEA")["buy"]:
                    await start_call(nursery, bot, bid(room))
            cluster.set_store_failing(1, False)
        await cluster.wait_until_converged()
        assert bot.position("TEA", final=True).quantity == 2


async def test_retried_calls_are_exposed_once_in_their_market_until_they_are_cancelled():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        bot = cluster.peers[1]
        order_id = (await bot.place(bid(1))).receipt.order_id
        cluster.set_store_failing(1, True)
        async with trio.open_nursery() as nursery:
            await start_call(nursery, bot, gb.ReplaceOrder(order_id, quantity=20))
            await start_call(nursery, bot, [gb.ReplaceOrder(order_id, price=9), bid(7, "JAM")])
            for _ in range(2):
                sale = gb.MarketOrder("TEA", "sell", quantity=3)
                await start_call(nursery, bot, sale, client_id=1)
            assert bot.exposure("TEA") == {"buy": 21, "sell": 3}
            assert bot.exposure("JAM") == {"buy": 7, "sell": 0}
            nursery.cancel_scope.cancel()
        assert bot.exposure("TEA") == {"buy": 1, "sell": 0}


@asynccontextmanager
async def early_call():
    """Yield two witnesses. The first has a resting bid, and one that awaits a finer lot."""
    async with gb.open_peers(GENESIS, 2, witnesses=2) as peers, trio.open_nursery() as nursery:
        await peers[0].place(bid(1))
        await peers[0].approve(FINER)
        await start_call(nursery, peers[0], bid("0.5"))
        yield peers
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_call_that_waits_for_a_finer_lot_is_exposed_once_throughout():
    async with early_call() as (bot, other), trio.open_nursery() as nursery:
        nursery.start_soon(other.approve, FINER)
        while bot.book("TEA", final=True).bids[0].orders < 2:
            assert bot.exposure("TEA") == {"buy": Decimal("1.5"), "sell": 0}
            await trio.sleep(0.005)


@pytest.mark.long
async def test_cancel_orders_warns_of_an_early_call_and_does_not_wait_for_it(caplog):
    async with early_call() as (bot, _):
        await bot.cancel_orders("JAM")
        assert "has not covered" not in caplog.text
        called_s = trio.current_time()
        assert len(await bot.cancel_orders("TEA")) == 1
        assert trio.current_time() < called_s + 0.1
        assert "cancel_orders has not covered an order in TEA" in caplog.text
