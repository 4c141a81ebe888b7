"""A peer neither keeps nor repeats more of its history than it needs."""

import gc
import weakref
from datetime import timedelta

import pytest
from support.scenario import limit
from support.trio_peers import keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

KEY = keypair(1)
PLAIN = gb.Genesis("plain", [gb.Market("ONE")])
PAIR = [limit("buy", 100), limit("sell", 100)]


@pytest.mark.long
async def test_subscription_releases_the_history_that_it_has_delivered():
    async with gb.open_peer(PLAIN, KEY) as peer:
        await peer.submit(PAIR)
        async with peer.subscribe("ONE") as updates:
            history = await anext(updates)
            assert len(history.events) == 3
            assert not [holder for holder in gc.get_referrers(history) if type(holder) is list]


@pytest.mark.long
@pytest.mark.parametrize("is_file", [False, True])
async def test_store_releases_the_loaded_entries_once_they_are_pruned(is_file, tmp_path):
    genesis = gb.Genesis(
        "club", [gb.Market("ONE")], [KEY.peer_id], witnesses=[KEY.peer_id], checkpoint_every=6
    )
    store = tmp_path / "peer.db" if is_file else gb.MemoryStore()

    async def run(call_count):
        async with gb.open_peer(genesis, KEY, store=store, alone=True) as peer:
            await peer.place(PAIR)
            first = weakref.ref(peer.replica.logs[KEY.peer_id].entries[0])
            for _ in range(call_count):
                await peer.place(PAIR)
            gc.collect()
            return first() is not None

    assert await run(0)
    assert not await run(30)


async def test_engine_that_fails_within_a_command_delivers_only_that_command():
    order = gb.LimitOrder("ONE", "buy", price=1, quantity=1, expires=timedelta(hours=1))
    async with gb.open_peer(PLAIN, KEY) as peer:
        receipt = await peer.submit(order)
        await peer.submit(gb.CancelOrder(receipt.order_id))
        async with peer.subscribe("ONE", history=False) as updates:
            peer.replica.market("ONE").engine._place = None
            receipt = await peer.submit(order)
            update = await anext(updates)
        assert peer.replica.repairs.count == 1
        assert [event.command_id for event in update.events] == [receipt.command_id]


async def test_received_entries_share_their_author_and_their_predecessors_id():
    async with linked_peers(2, genesis=PLAIN) as (ann, bob):
        for order in PAIR:
            await ann.submit(order)
            await gb.wait_until_equal([ann, bob])
        first, second = bob.replica.logs[ann.peer_id].entries
        assert second.author is first.author and second.prev is first.id
