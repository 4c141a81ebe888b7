"""Subscriptions: ordered, gapless, bounded, and isolated from other readers."""

import itertools
from typing import Any

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from support.cancellation import cancelled_after
from support.ledger import Ledger
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair, linked_peers, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.subscriptions import Subscription

pytestmark = virtual_time


async def test_every_read_yields_to_the_scheduler() -> None:
    """If reads never yielded, a reader with a full buffer would starve other tasks."""
    subscription = Subscription(1, range(3))
    for item in (0, 1, 2):
        with trio.testing.assert_checkpoints():
            assert await anext(subscription) == item
    subscription.end()
    with trio.testing.assert_checkpoints(), pytest.raises(StopAsyncIteration):
        await anext(subscription)


async def test_cancelled_read_loses_no_items() -> None:
    """The read is cancelled at each of its steps in turn, while items are published."""
    subscription: Subscription[int] = Subscription(100, [])
    read: list[int] = []
    cancelled = 0

    async def read_one() -> None:
        read.append(await anext(subscription))

    for step_count in range(40):
        subscription.publish(step_count)
        cancelled += (await cancelled_after(step_count % 4, read_one)).cancelled
        with trio.move_on_after(1):  # and cancelled while there is nothing to read
            while True:
                await read_one()
    assert read == list(range(40))
    assert cancelled >= 20


@pytest.mark.long
@given(
    snapshot=st.integers(0, 4),
    buffer=st.integers(1, 4),
    moves=st.lists(st.sampled_from(["publish", "read"]), max_size=40),
)
async def test_reader_gets_a_prefix_and_lags_only_if_the_buffer_overflowed(
    snapshot: int, buffer: int, moves: list[str]
) -> None:
    """The subscription is compared with a reference model: a list and two counters."""
    numbers = itertools.count(snapshot)
    subscription = Subscription(buffer, range(snapshot))
    read: list[int] = []
    kept, lost = 0, False
    for move in moves:
        if move == "publish":
            lost = lost or kept - max(0, len(read) - snapshot) >= buffer
            kept += not lost
            subscription.publish(next(numbers))
        elif len(read) < snapshot + kept:
            read.append(await anext(subscription))
    subscription.end()
    with pytest.raises(gb.SubscriberLagged if lost else StopAsyncIteration):
        while True:
            read.append(await anext(subscription))
    assert read == list(range(snapshot + kept))


# ------------------------------------------------------------------ readers of a peer


async def test_snapshot_is_taken_before_the_with_block_runs() -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        before = await peer.submit([limit("sell", 100, 2), limit("buy", 100, 1)])
        async with peer.subscribe() as updates:
            later = await peer.submit(limit("buy", 100, 1))
            first, second = await anext(updates), await anext(updates)
            assert (first.market, first.position, first.undone) == ("ONE", 0, ())
            commands = [event.command_id for event in first.events]
            assert commands == [before[0].command_id, before[1].command_id, before[1].command_id]
            assert second == gb.Update("TWO", 0, (), ()), "an empty market has a snapshot too"
            change = await anext(updates)
            assert (change.market, change.position, change.undone) == ("ONE", 2, ())
            assert [event.command_id for event in change.events] == [later.command_id] * 2


async def test_subscription_can_be_limited_to_one_market() -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        await peer.submit([limit(), limit(market="TWO")])
        async with peer.subscribe("TWO", buffer=1) as updates:
            for _ in range(5):
                await peer.submit(limit(market="ONE"))
                await trio.sleep(0.1)
            wanted = await peer.submit(limit(market="TWO"))
            received = [await anext(updates), await anext(updates)]
        assert [update.market for update in received] == ["TWO", "TWO"]
        assert [event.command_id for event in received[1].events] == [wanted.command_id]


async def test_subscription_receives_nothing_after_its_with_block_ends() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, network=network) as (alice,):
        async with alice.events() as events, alice.subscribe(history=False) as updates:
            pass
        async with at_address(network, 2, "bob", "0", alone=True):
            await until(lambda: len(alice.peers()) == 1, "an event")
            await alice.submit(limit())
        with trio.fail_after(1):
            assert [event async for event in events] == [update async for update in updates] == []


async def test_unknown_market_or_invalid_buffer_raises_and_leaves_no_subscription() -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        with pytest.raises(gb.UnknownMarket, match="THREE"):
            async with peer.subscribe("THREE"):
                pass
        listeners: list[Any] = [peer.subscribe, peer.events]
        for listen in listeners:
            for buffer in (0, 1.5, True, "9"):
                with pytest.raises(gb.UsageError, match=f"buffer={buffer!r}; .*1 or more"):
                    async with listen(buffer=buffer):
                        pass
        assert not peer.replica.watched


async def test_reading_ends_when_the_peer_is_closed() -> None:
    read: list[gb.Update] = []
    received: list[gb.PeerEvent] = []

    async def read_all(peer: gb.Peer, task_status: trio.TaskStatus[None]) -> None:
        async with peer.subscribe() as updates, peer.events() as events:
            task_status.started()
            read.extend([update async for update in updates])
            received.extend([event async for event in events])

    async with trio.open_nursery() as nursery, linked_peers(2) as (alice, bob):
        await nursery.start(read_all, alice)
        await alice.submit(limit())
    assert [len(update.events) for update in read] == [0, 0, 1]
    left = gb.PeerDown(bob.peer_id, "it left")
    assert received == [gb.PeerUp(bob.peer_id), left, gb.FellBehind("no link is left")]


async def test_subscriber_receives_an_order_persisted_during_closing() -> None:
    """Another task's order is still being written when the peer's ``async with`` block ends."""
    read: list[gb.Update] = []
    receipts: list[gb.Receipt] = []

    async def read_all(peer: gb.Peer, task_status: trio.TaskStatus[None]) -> None:
        async with peer.subscribe("ONE") as updates:
            task_status.started()
            read.extend([update async for update in updates])

    async def submit(peer: gb.Peer) -> None:
        receipts.append(await peer.submit(limit()))

    opening = gb.open_peer(GENESIS, keypair(1), store=gb.MemoryStore(write_s=0.3))
    async with trio.open_nursery() as nursery, opening as peer:
        await nursery.start(read_all, peer)
        nursery.start_soon(submit, peer)
        await trio.sleep(0.1)
    received = [event.command_id for update in read for event in update.events]
    assert received == [receipts[0].command_id]
    assert [record.command_id for record in peer.commands("ONE")] == received


async def test_slow_reader_gets_a_lag_error_without_affecting_other_readers() -> None:
    quick = Ledger()

    async def follow(peer: gb.Peer, task_status: trio.TaskStatus[None]) -> None:
        async with peer.subscribe(buffer=2) as updates:
            task_status.started()
            async for update in updates:
                quick.apply(update)

    async with trio.open_nursery() as nursery, gb.open_peer(GENESIS, keypair(1)) as peer:
        await nursery.start(follow, peer)
        async with peer.subscribe(buffer=3) as slow:
            for price in range(1, 11):
                await peer.submit(limit(price=price))
                await trio.sleep(0.1)
            received = [await anext(slow) for _ in range(5)]  # two snapshots, three updates
            assert [len(update.events) for update in received] == [0, 0, 1, 1, 1]
            with pytest.raises(gb.SubscriberLagged, match="3 items"):
                await anext(slow)
        async with peer.subscribe() as again:
            assert len((await anext(again)).events) == 10, "a new subscription has the full history"
    quick.check(peer, ("ONE", "TWO"))
    assert quick.update_count == 12


async def test_events_are_generated_only_while_there_are_subscribers() -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        assert not peer.replica.watched
        async with peer.subscribe():
            async with peer.subscribe("ONE"):
                assert peer.replica.watched
            assert peer.replica.watched
        assert not peer.replica.watched
        with pytest.raises(ZeroDivisionError):
            async with peer.subscribe():
                raise ZeroDivisionError
        assert not peer.replica.watched
