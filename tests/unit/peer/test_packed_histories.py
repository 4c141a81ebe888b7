"""A subscription to an old market builds its first update in steps, and starts as of the last."""

from itertools import pairwise
from unittest.mock import patch

import pytest
import trio
from support.old_peers import is_replaying, limit, open_named, replay_held_at, segment_count, trade
from support.old_replicas import corrupt_segment, counting_segment_decodes
from support.tiny_windows import tiny_windows
from support.trio_peers import drain_events
from support.virtual_time import virtual_time
from support.web_readers import candles_of

import gossipbook as gb
from gossipbook.market_data import Candles
from gossipbook.peer.packed_histories import MAX_ROUNDS
from gossipbook.replica.market import CorruptHistory
from gossipbook.replica.packed.blocks import Block
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.services.recent_trades import read_charted
from gossipbook.services.web.feed import CHARTED_TRADES, MarketFeed

pytestmark = virtual_time

TRADES = 20


@pytest.fixture(autouse=True)
def counts():
    with tiny_windows() as counts:
        yield counts


async def until_decoded(decode, count):
    while decode.call_count < count:
        await trio.lowlevel.checkpoint()


async def test_first_updates_are_the_histories_of_all_markets():
    async with open_named("ann") as ann:
        await trade(ann, TRADES)
        await trade(ann, 4, market="RYE")
        async with ann.subscribe() as updates:
            tea, rye = await anext(updates), await anext(updates)
        assert [tea, rye] == [ann.history("TEA"), ann.history("RYE")]
        assert (len(tea.events), len(rye.events)) == (3 * TRADES, 3 * 4)


async def test_other_tasks_run_between_the_segments():
    async with open_named("ann") as ann, trio.open_nursery() as nursery:
        await trade(ann, TRADES)
        seen = set()

        async def watch():
            while True:
                seen.add(decode.call_count)
                await trio.lowlevel.checkpoint()

        with counting_segment_decodes() as decode:
            nursery.start_soon(watch)
            async with ann.subscribe("TEA"):
                nursery.cancel_scope.cancel()
        assert decode.call_count == segment_count(ann) > 5
        assert max(after - before for before, after in pairwise(sorted(seen))) <= 2
        assert len(seen) > 3


@pytest.mark.long
async def test_first_update_includes_the_trades_made_while_it_is_built():
    async with open_named("ann") as ann, trio.open_nursery() as nursery:
        await trade(ann, TRADES)

        async def trade_without_pause():
            while True:
                await ann.submit([limit("sell", 100), limit("buy", 100)])

        nursery.start_soon(trade_without_pause)
        async with ann.subscribe("TEA") as updates:
            at_start = ann.history("TEA").events
            first, second = await anext(updates), await anext(updates)
        nursery.cancel_scope.cancel()
        assert first.events == at_start and len(at_start) > 3 * TRADES
        assert second.position == len(at_start) // 3 * 2, "no command is lost or repeated"


async def test_first_update_includes_a_late_order_that_is_swapped_in_meanwhile():
    network = gb.MemoryNetwork()
    async with open_named("ann", network) as ann, open_named("bob", network) as bob:
        late = await bob.submit(limit("buy", 100))
        await trio.sleep(1)
        await trade(ann, TRADES)
        bob.join("ann")

        async def swap_midway():
            await until_decoded(decode, 2)
            assert is_replaying(ann)
            ann._driver.apply_pending(at_once=True)

        async with replay_held_at(ann), trio.open_nursery() as nursery:
            with counting_segment_decodes() as decode:
                nursery.start_soon(swap_midway)
                async with ann.subscribe("TEA") as updates:
                    assert not is_replaying(ann)
                    first = await anext(updates)
        await gb.wait_until_equal([ann, bob])
        assert first.events[0].order_id == late.order_id
        assert first.events == ann.history("TEA").events == bob.history("TEA").events


async def test_subscription_starts_although_the_segments_are_replaced_in_every_round():
    build_events = PackedHistory.build_events

    def build_and_lose(history, built, suffix):
        yield from build_events(history, built, suffix)
        history.reads.repair(CorruptHistory("planted"))

    async with open_named("ann") as ann:
        await trade(ann, 8)
        expected = ann.history("TEA").events
        with patch.object(PackedHistory, "build_events", build_and_lose):
            async with ann.subscribe("TEA") as updates:
                assert (await anext(updates)).events == expected
        assert ann.replica.rebuilt_count == MAX_ROUNDS


async def test_cancelled_start_leaves_no_subscriber():
    async with open_named("ann") as ann:
        await trade(ann, TRADES)

        async def subscribe():
            async with ann.subscribe("TEA"):
                pytest.fail("the subscription has started")

        with counting_segment_decodes() as decode:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(subscribe)
                await until_decoded(decode, 1)
                nursery.cancel_scope.cancel()
        assert decode.call_count < segment_count(ann)
        assert not ann.replica.watched
        async with ann.subscribe("TEA") as updates:
            assert len((await anext(updates)).events) == 3 * TRADES


@pytest.mark.long
async def test_start_raises_peer_closed_if_the_peer_closes_meanwhile():
    async def subscribe():
        with pytest.raises(gb.PeerClosed):
            async with ann.subscribe("TEA"):
                pass

    async with trio.open_nursery() as nursery, open_named("ann") as ann:
        await trade(ann, 3 * TRADES)
        with counting_segment_decodes() as decode:
            nursery.start_soon(subscribe)
            await until_decoded(decode, 1)


async def test_corrupt_segment_is_repaired_and_reported_before_the_first_update():
    async with open_named("ann") as ann, ann.events() as events:
        await trade(ann, TRADES)
        expected = ann.history("TEA").events
        corrupt_segment(ann.replica.history("TEA").segments.all[2], "results")
        async with ann.subscribe("TEA") as updates:
            assert (await anext(updates)).events == expected
        (divergence,) = await drain_events(events, gb.Divergence)
        assert (divergence.status, divergence.market) == ("healed", "TEA")


async def test_subscription_without_history_decodes_nothing():
    async with open_named("ann") as ann:
        await trade(ann, TRADES)
        with counting_segment_decodes() as decode:
            async with ann.subscribe("TEA", history=False):
                assert decode.call_count == 0


async def first_candles(peer, reader):
    """Return the one-second candles of a new subscription, or those of the web page."""
    if reader == "page":
        recent = await read_charted(peer, "TEA", CHARTED_TRADES)
        return MarketFeed(peer, "TEA", "1s", recent).candles(CHARTED_TRADES)
    async with peer.subscribe("TEA", aggregate=Candles("1s")) as changes:
        return await anext(changes)


def expected_candles(peer):
    return [*map(tuple, candles_of(peer.trades("TEA")).values())]


@pytest.mark.parametrize("reader", ["subscription", "page"])
async def test_first_candles_are_read_in_steps_and_include_a_trade_made_meanwhile(reader):
    async with open_named("ann") as ann, trio.open_nursery() as nursery:
        await trade(ann, TRADES)
        block_count = len(ann.replica.history("TEA").reads.blocks_with_trades(TRADES))

        async def trade_midway():
            await until_decoded(read, 2)
            assert read.call_count <= 3
            await ann.submit([limit("sell", 7), limit("buy", 7)])

        reading = patch.object(Block, "bare_trades", autospec=True, side_effect=Block.bare_trades)
        with reading as read, counting_segment_decodes() as decode:
            nursery.start_soon(trade_midway)
            candles = await first_candles(ann, reader)
        assert candles == expected_candles(ann) and candles[-1].close == 7
        assert decode.call_count == 0 and block_count <= read.call_count <= block_count + 2


@pytest.mark.parametrize("reader", ["subscription", "page"])
async def test_corrupt_block_is_repaired_before_the_first_candles(reader):
    async with open_named("ann") as ann:
        await trade(ann, TRADES)
        expected = expected_candles(ann)
        corrupt_segment(ann.replica.history("TEA").segments.all[2], "results")
        assert await first_candles(ann, reader) == expected
        assert ann.replica.rebuilt_count == 1


async def test_page_charts_only_the_candles_after_its_oldest_trade():
    async with open_named("ann") as ann:
        await trade(ann, TRADES)
        feed = MarketFeed(ann, "TEA", "1s", await read_charted(ann, "TEA", 12))
        assert feed.candles(100) == expected_candles(ann)[-11:]
