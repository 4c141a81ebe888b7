"""One market of a family reads as a fixed market does, and a whole family mixes nothing."""

from datetime import timedelta
from functools import partial
from unittest.mock import patch

import pytest
import trio
from support.tiny_windows import tiny_windows
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import market_data
from gossipbook.book.reports import Reports
from gossipbook.finality.replica import checkpointed_history
from gossipbook.peer import inspection
from gossipbook.replica.packed.blocks import Block

ITEMS = gb.Market("ITEM/*", family=True)
CPU = gb.Market("CPU/*", every=timedelta(minutes=2), funds=gb.Funds(5, 100))
"""It keeps the accounts of two slots."""
MEMBERS = [gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2)]
GENESIS = gb.Genesis("game", [ITEMS, CPU, gb.Market("GOLD")], MEMBERS)

pytestmark = virtual_time
either_kind = pytest.mark.parametrize("witnesses", [0, 1])


def order(side, market, price=5, quantity=1, **options):
    return gb.LimitOrder(market, side, price=price, quantity=quantity, **options)


buy, sell = partial(order, "buy"), partial(order, "sell")


async def trade(ann, bob, symbol, price=5):
    await ann.submit(sell(symbol, price, ref=f"offer {symbol}"))
    await bob.submit(buy(symbol, price, ref=f"job {symbol}"))
    await trio.sleep(1)


@either_kind
async def test_each_read_shows_only_its_symbol(witnesses):
    async with gb.open_peers(GENESIS, 2, witnesses=witnesses) as (ann, bob):
        sword, swords = await ann.submit([sell("ITEM/sword", 9, 3), sell("ITEM/swords", 2)])
        await bob.submit([buy("ITEM/sword", 9, ref="job-17"), buy("ITEM/nail", 99)])
        await trade(ann, bob, "GOLD")
        assert ann.symbols("ITEM/*") == ["ITEM/nail", "ITEM/sword", "ITEM/swords"]
        assert ann.depth("ITEM/sword") == ([], [(9, 2, 1)]) and ann.book("ITEM/axe").orders == ()
        assert ann.trades("ITEM/sword") == ann.trades("ITEM/*") and not ann.trades("ITEM/swords")
        assert [(fill.order_id.market, fill.other_ref) for fill in ann.fills()] == [
            ("ITEM/sword", "job-17"),
            ("GOLD", "job GOLD"),
        ]
        assert ann.fills(last=1) == ann.fills("GOLD")
        assert len(ann.commands("ITEM/sword")) == 2 and len(ann.commands("ITEM/*")) == 4
        assert [status.order_id for status in ann.orders("ITEM/swords")] == [swords.order_id]
        assert ann.order(str(sword.order_id)).remaining == 2
        misnamed = sword.order_id._replace(market="ITEM/swords")
        assert ann.order(misnamed) is ann.outcome(misnamed) is ann.available("ITEM/sword") is None
        assert [status.order_id for status in ann.orders()] == [sword.order_id, swords.order_id]
        if witnesses:
            assert ann.exposure("ITEM/sword") == {"buy": 0, "sell": 2}
            assert ann.book("ITEM/sword", final=True).asks == ((9, 2, 1),)
        (cancel,) = await ann.cancel_orders("ITEM/sword")
        assert cancel.order_id == sword.order_id
        assert [status.order_id for status in ann.orders()] == [swords.order_id]
        assert [s.order_id for s in ann.orders("ITEM/sword", closed=True)] == [sword.order_id]
        assert len(await ann.cancel_orders("ITEM/*")) == 1 and ann.orders() == []


async def test_read_that_would_mix_markets_raises_for_a_family():
    async with gb.open_peers(GENESIS, 2, witnesses=1) as (ann, bob):
        await trade(ann, bob, "ITEM/nail")
        for read in (ann.book, ann.depth, ann.available, ann.position, ann.exposure):
            with pytest.raises(gb.UsageError, match=r"is a family of markets, .* as in ITEM/x"):
                read("ITEM/*")
        for aggregate in (market_data.Depth(), market_data.Candles("1m"), market_data.Positions()):
            with pytest.raises(gb.UsageError, match=r"Market\.slot"):
                async with ann.subscribe("CPU/*", aggregate=aggregate):
                    pass
            with pytest.raises(gb.UsageError, match="such as ITEM/nail"):
                aggregate.feed(ann.history("ITEM/*"))
        for symbol in ("GOLD", "ITEM/nail"):
            with pytest.raises(gb.UsageError, match="is no family"):
                ann.symbols(symbol)
        with pytest.raises(gb.UsageError, match=r"peer\.bill\('ITEM/nail'\)"):
            ann.position("ITEM/nail")
        with pytest.raises(gb.UsageError, match="Positions cannot follow ITEM/nail"):
            async with ann.subscribe("ITEM/nail", aggregate=market_data.Positions()):
                pass


@pytest.mark.long
@either_kind
async def test_each_slot_has_its_own_funds_and_position(witnesses):
    async with gb.open_peers(GENESIS, 2, witnesses=witnesses) as (ann, bob):
        slots = []
        for price in (10, 20, 30):
            slots.append(CPU.slot(ann.now()))
            assert bob.available(slots[-1]) == (5, 100)
            await trade(ann, bob, slots[-1], price)
            await bob.submit(buy(slots[-1], 7))
            assert bob.available(slots[-1]) == (6, 100 - price - 7)
            await trio.sleep(120)
        assert bob.position("CPU/*") == (3, 0, 60, 0) and bob.symbols("CPU/*") == []
        final = bool(witnesses)
        assert bob.position(slots[1], final=final) == (1, 0, 20, 0)
        assert bob.available(slots[1], final=final) == (6, 80)
        if not witnesses:
            assert (bob.available(slots[0]), bob.position(slots[0])) == ((6, 90), (1, 0, 10, 0))
            return
        for read in (bob.available, bob.position):
            with pytest.raises(gb.HistoryForgotten, match="bill"):
                read(slots[0])


@either_kind
async def test_retry_of_an_order_for_a_slot_matches_its_capped_original(witnesses):
    async with gb.open_peers(GENESIS, 2, witnesses=witnesses) as (ann, _):
        slot = CPU.slot(ann.now())
        bid = buy(slot, expires=timedelta(days=1), ref="a")
        receipt = await ann.submit(bid, client_id=1)
        assert ann.order(receipt.order_id).expires == ann.genesis.market(slot).closes
        assert await ann.submit(bid, client_id=1) == receipt
        with pytest.raises(gb.UsageError):
            await ann.submit(buy(slot, expires=timedelta(days=1), ref="b"), client_id=1)


@either_kind
async def test_subscriber_of_one_symbol_gets_only_its_events(witnesses):
    async with (
        gb.open_peers(GENESIS, 2, witnesses=witnesses) as (ann, _),
        ann.subscribe("ITEM/*", history=False) as family,
    ):
        first = await ann.submit(sell("ITEM/sword", expires=timedelta(seconds=2)))
        async with ann.subscribe("ITEM/sword", buffer=4) as updates:
            for price in range(1, 13):  # these must not make it lag, and one removes the expired
                await ann.submit(sell("ITEM/swords", price))
                await trio.sleep(0.5)
            read = [*iter(updates.read_nowait, None)]
        assert {update.market for update in read} == {"ITEM/sword"}
        events = [event for update in read for event in update.events]
        assert [type(event) for event in events] == [gb.Accepted, gb.Cancelled]
        assert {event.order_id for event in events} == {first.order_id}
        assert list(ann.history("ITEM/sword").events) == events
        assert [event for update in read for event in update.final] == events * witnesses
        assert sum(len(update.events) for update in iter(family.read_nowait, None)) == 14
        assert list(ann._driver.updates._by_market["ITEM/*"]) == ["ITEM/*"]


async def test_final_reads_of_a_quiet_family_keep_bounded_memory():
    async with gb.open_peers(GENESIS, 2, witnesses=1) as (ann, _):
        await ann.place(sell("ITEM/sword", 9))
        with patch.object(checkpointed_history, "MAX_CACHED_SYMBOLS", 4):
            for number in range(10):
                assert not ann.book(f"ITEM/{number}", final=True).asks
                assert ann.book("ITEM/sword", final=True).asks == ((9, 1, 1),)
        assert len(ann.replica.history("ITEM/*")._final_reads.books) <= 4


async def test_subscription_of_one_symbol_resumes_at_the_cursor_of_its_family():
    async with gb.open_peers(GENESIS, 2, witnesses=1) as (ann, bob):
        await trade(ann, bob, "ITEM/sword", 1)
        cursor = ann.final_position("ITEM/sword")
        await trade(ann, bob, "ITEM/nail", 2)
        await trade(ann, bob, "ITEM/sword", 3)
        async with ann.subscribe("ITEM/sword", since=cursor, final=True) as updates:
            assert {event.price for event in (await anext(updates)).events} == {3}
        assert [fill.price for fill in ann.fills("ITEM/sword", since=cursor)] == [3]


@pytest.mark.long
async def test_read_of_a_packed_symbol_decodes_and_builds_only_its_own_part():
    with tiny_windows(block=8, segment=32):
        async with gb.open_peers(GENESIS, 2) as (ann, bob):
            for number in range(150):
                await trade(ann, bob, f"ITEM/{number}", 1 + number)
            assert len(ann.replica.history("ITEM/*").segments.all) > 3
            with (
                patch.object(Block, "unpack", autospec=True, side_effect=Block.unpack) as unpack,
                patch.object(
                    Reports, "_events", autospec=True, side_effect=Reports._events
                ) as build,
            ):
                (fill,) = ann.fills("ITEM/7")
                assert (fill.ref, fill.other_ref) == ("offer ITEM/7", "job ITEM/7")
                assert ann.position("ITEM/7") == (0, 1, 0, 8) and len(ann.commands("ITEM/7")) == 2
                assert [status.ref for status in ann.orders("ITEM/7", closed=True)] == [fill.ref]
                candles = market_data.Candles("1m")
                async with ann.subscribe("ITEM/7", aggregate=candles) as changes:
                    assert [candle.close for candle in await anext(changes)] == [8]
            assert unpack.call_count <= 4 and build.call_count == 4


@either_kind
async def test_counts_and_newest_orders_build_no_other_status(witnesses):
    async with gb.open_peers(GENESIS, 2, witnesses=witnesses) as (ann, bob):
        await bob.submit(buy("ITEM/b"))
        placed = []
        for market, price in ("ITEM/c", 1), ("GOLD", 1), ("ITEM/b", 1), ("ITEM/a", 2), ("GOLD", 3):
            placed.append((await ann.submit(buy(market, price))).order_id)
            await trio.sleep(1)
        await ann.submit(gb.ReplaceOrder(placed[0], price=4))
        await ann.submit(buy("ITEM/a", expires=timedelta(seconds=5)))
        assert inspection.open_order_count(ann, "ITEM/a") == 2
        await trio.sleep(10)
        with patch.object(Reports, "_status", autospec=True, side_effect=Reports._status) as status:
            markets = None, "ITEM/*", "ITEM/a", "ITEM/b", "ITEM/none", "GOLD"
            counts = [inspection.open_order_count(ann, market) for market in markets]
            assert counts == [5, 3, 1, 1, 0, 2] and status.call_count == 0
            assert [order.order_id for order in ann.orders("ITEM/*", last=2)] == placed[2:4]
            assert status.call_count == 2
        assert [order.order_id for order in ann.orders(last=3)] == placed[2:]
