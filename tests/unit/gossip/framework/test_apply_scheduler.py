"""When unsealed entries are matched: only if somebody looks, and only within a budget."""

from contextlib import AsyncExitStack

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.trio_peers import keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.gossip.tail import STALL_US

pytestmark = virtual_time

WITNESSES = [keypair(number).peer_id for number in (1, 2, 3)]
SEALED = gb.Genesis("tail", [gb.Market("ONE")], witnesses=WITNESSES, checkpoint_every=1_000)
CROSSING = [limit("buy"), limit("sell")] * 128


def matched(peer: gb.Peer) -> int:
    """Return how often the peer has applied a command, without making it apply any."""
    return peer.replica.applied_count


async def place_concurrently(peers, orders, *, turns: int) -> None:
    async def place(peer: gb.Peer, start_s: float) -> None:
        await trio.sleep(start_s)
        for _ in range(turns):
            await peer.place(orders)

    async with trio.open_nursery() as nursery:
        for number, peer in enumerate(peers * 3):
            nursery.start_soon(place, peer, 0.02 * number)


@pytest.mark.long
@pytest.mark.parametrize("has_final_subscriber", repeated([False, True]))
async def test_each_order_is_matched_once_if_nobody_reads_tentative_state(has_final_subscriber):
    async with linked_peers(3, genesis=SEALED) as peers, AsyncExitStack() as stack:
        for peer in peers if has_final_subscriber else ():
            await stack.enter_async_context(peer.subscribe(final=True))
        await place_concurrently(peers[:2], CROSSING[:48], turns=5)  # the third only votes
        await trio.sleep(1)
        assert peers[0].replica.checkpoints[-1].number > 0
        assert [matched(peer) for peer in peers] == [6 * 5 * 48] * 3


async def test_reads_of_final_state_leave_unsealed_orders_waiting():
    async with linked_peers(3, genesis=SEALED) as (peer, _, _):
        await peer.submit(CROSSING[:2])
        assert not peer.trades("ONE", final=True) and not peer.fills("ONE", final=True)
        assert not peer.book("ONE", final=True).bids and not await peer.ledger("ONE")
        assert matched(peer) == 0
        assert len(peer.trades("ONE")) == 1


async def test_subscriber_gets_each_order_of_a_quiet_market_at_once():
    async with (
        linked_peers(3, genesis=SEALED) as (peer, _, _),
        peer.subscribe(history=False) as updates,
    ):
        async with peer.subscribe(final=True):
            pass
        for count in 1, 256, 1, 1:
            await trio.sleep(0.5)
            while updates.read_nowait():
                pass
            await peer.submit([limit("buy")] * count)
            update = updates.read_nowait()
            assert (len(update.events), update.final) == (count, ())


async def test_subscriber_gets_a_flood_when_it_is_sealed():
    async with (
        linked_peers(3, genesis=SEALED) as (peer, _, _),
        peer.subscribe(history=False) as updates,
    ):
        receipts = [(await peer.submit(CROSSING))[-1] for _ in range(4)]
        await trio.sleep(0.003)
        assert matched(peer) == 256, "the other three exceed the budget"
        await peer.wait_until_final(receipts[-1])
        await trio.sleep(0.01)
        received = [*iter(updates.read_nowait, None)]
        events = [event for update in received for event in update.events]
        assert events == [event for update in received for event in update.final]
        assert len(events) == 4 * (256 + 128) and matched(peer) == 4 * 256


async def test_budget_for_subscribers_grows_by_2000_commands_per_second():
    async with linked_peers(2, genesis=SEALED) as (peer, _), peer.subscribe():
        await trio.sleep(1)
        for _ in range(3):
            await peer.submit(CROSSING)
            await trio.sleep(0.01)
        await trio.sleep(0.09)
        assert matched(peer) == 512
        await trio.sleep(0.01)
        assert matched(peer) == 768


@pytest.mark.parametrize("is_watched", [False, True])
async def test_orders_stop_waiting_for_their_seal_when_finality_stalls(is_watched):
    async with linked_peers(2, genesis=SEALED) as (peer, _), AsyncExitStack() as stack:
        if is_watched:
            await stack.enter_async_context(peer.subscribe())
        for _ in range(5):
            await peer.submit(CROSSING)
        await trio.sleep(STALL_US / 1e6 + 0.01)
        assert matched(peer) == 5 * 256
        for _ in range(3):
            await peer.submit(CROSSING)
        await trio.sleep(0.01 if is_watched else 0.2)
        assert matched(peer) == 8 * 256


async def test_unwatched_orders_are_matched_once_per_seal_gap_while_finality_stalls():
    async with linked_peers(2, genesis=SEALED) as (peer, _):
        await peer.submit(limit())
        await trio.sleep(STALL_US / 1e6 + 0.01)
        await peer.submit(limit())
        await trio.sleep(0.08)
        assert matched(peer) == 1
        await trio.sleep(0.02)
        assert matched(peer) == 2
