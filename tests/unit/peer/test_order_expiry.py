"""Order expiry is visible to all readers, even if nobody trades."""

import pickle
from datetime import timedelta
from typing import Any

import pytest
import trio
from support.readers import expired_orders_in
from support.scenario import limit
from support.trio_peers import keypair, linked_peers, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.market_data import Depth

pytestmark = virtual_time

SEALED = gb.Genesis("ends", [gb.Market("ONE")], witnesses=[keypair(1).peer_id])
OPEN = gb.Genesis("ends", [gb.Market("ONE")], witnesses=[])


def quote(ttl_s: float, side: str = "buy", price: int = 10) -> gb.LimitOrder:
    return gb.LimitOrder("ONE", side, price=price, quantity=3, expires=timedelta(seconds=ttl_s))  # type: ignore[arg-type]


async def read_for(updates: gb.Subscription[gb.Update], seconds: float) -> list[gb.Update]:
    """Return the updates that arrive within this many seconds."""
    received: list[gb.Update] = []
    with trio.move_on_after(seconds):
        async for update in updates:
            received += [update]
    return received


@pytest.mark.parametrize("genesis", [SEALED, OPEN], ids=["witness", "no witness"])
async def test_order_expires_by_the_local_clock_without_a_new_command(genesis: gb.Genesis) -> None:
    async with linked_peers(2, genesis=genesis) as (alice, bob):
        order_id = (await alice.submit(quote(1))).order_id
        await trio.sleep(0.9)
        assert [order.order_id for order in alice.orders()] == [order_id]
        await trio.sleep(0.2)
        assert alice.orders() == []
        await until(lambda: bob.entry_count == 1, "bob has it")
        for peer in (alice, bob):
            order = peer.order(order_id)
            assert order is not None and not order.final
            assert (order.state, order.reason, order.remaining) == ("cancelled", "expired", 0)
            assert not peer.book("ONE").orders
        await trio.sleep(3)
        order = alice.order(order_id)
        assert order is not None and order.final == bool(genesis.witnesses)


async def test_book_omits_each_order_from_its_expiry_on_and_keeps_the_replicated_root() -> None:
    async with linked_peers(1, genesis=OPEN) as (peer,):
        receipts = await peer.submit([quote(1), quote(2), quote(60)])
        whole = peer.book("ONE")
        for expired_count in (1, 2):
            await trio.sleep(1.1)
            book = peer.book("ONE")
            left = [receipt.order_id for receipt in receipts[expired_count:]]
            assert [order.order_id for order in book.orders] == left
            assert (list(book.bids), list(book.asks)) == peer.depth("ONE")
            assert book.root == whole.root and pickle.loads(pickle.dumps(book)) == book
            assert peer.book("ONE") is book, "polling copies nothing"
        assert len(whole.orders) == 3


async def test_final_book_omits_an_order_once_its_expiry_is_final() -> None:
    async with linked_peers(1, genesis=SEALED) as (peer,):
        await peer.wait_until_final(await peer.submit(quote(1)))
        await trio.sleep(1.5)
        assert not peer.book("ONE").orders and len(peer.book("ONE", final=True).orders) == 1
        await trio.sleep(3)
        assert not peer.book("ONE", final=True).orders


async def test_cancelling_all_orders_signs_nothing_for_expired_ones() -> None:
    async with linked_peers(1, genesis=OPEN) as (peer,):
        await peer.submit(quote(1))
        await trio.sleep(1.5)
        assert await peer.cancel_orders() == [] and peer.entry_count == 1


async def test_resumed_subscription_delivers_each_expiry_once() -> None:
    """The reader stops before an expiry, after it, and after the command that removes the order."""
    async with linked_peers(1, genesis=SEALED) as (peer,):
        position, events = 0, list[gb.Event]()

        async def read() -> None:
            nonlocal position
            async with peer.subscribe("ONE", final=True, since=position) as updates:
                for update in await read_for(updates, 0.5):
                    events.extend(update.events)
                    position = update.final_position

        order_ids = [(await peer.submit(quote(ttl_s))).order_id for ttl_s in (1, 1.2, 6)]
        await read()
        assert position == 3 and expired_orders_in(events) == []
        await trio.sleep(4)
        await read()
        assert expired_orders_in(events) == order_ids[:2]
        await read()
        await trio.sleep(5)
        await read()
        await read()
        assert expired_orders_in(events) == order_ids
        await peer.submit(limit())
        await trio.sleep(1)
        await read()
        assert position == 4 and tuple(events) == peer.history("ONE").final
        assert expired_orders_in(events) == order_ids


@pytest.mark.parametrize("options", [{}, {"aggregate": Depth()}], ids=["updates", "aggregate"])
async def test_final_subscription_without_witnesses_raises_no_finality(
    options: dict[str, Any],
) -> None:
    async with linked_peers(1, genesis=OPEN) as (peer,):
        with pytest.raises(gb.NoFinality, match="witnesses"):
            async with peer.subscribe("ONE", final=True, **options):
                pass


async def test_order_expiry_becomes_final_through_a_seal_without_new_entries() -> None:
    async with linked_peers(1, genesis=SEALED) as (peer,):
        receipt = (await peer.place(quote(1))).receipt
        await trio.sleep(5)
        status = await peer.wait_until_final(receipt)
        assert status is not None and (status.reason, status.final) == ("expired", True)
