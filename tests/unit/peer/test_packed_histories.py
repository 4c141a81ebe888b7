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

import gossipbook as gb
from gossipbook.peer.packed_histories import MAX_ROUNDS
from gossipbook.replica.market import CorruptHistory
from gossipbook.replica.packed.history import PackedHistory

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

    def build_and_lose(history, built):
        yield from build_events(history, built)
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
