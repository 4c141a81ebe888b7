"""``cancel_orders`` never returns while a future-dated order of its key survives it.

A laptop has ordered by a fast clock. Its user sets the clock, and restores a backup that lacks the
order. A cancel from that store is dated before the order, and so would not reach it.
"""

import pytest
import trio
from support.laptops import ask, bid, bids_at, open_laptops
from support.virtual_time import virtual_hours

import gossipbook as gb
from gossipbook.cli.prompt.session import Session

pytestmark = [virtual_hours, pytest.mark.long]

GENESIS = gb.Genesis("laptops", [gb.Market("TEA"), gb.Market("JAM")])
LEAD_S = 100
FUTURE_ORDER = "an order of this key is dated .*, and it is .* by this peer's clock"


async def sign_ahead(laptops, command, *, restores=True, bob_key=None):
    """Let Ann bid 1, and then sign ``command(that bid's id)`` by a fast clock. Return her peer
    after the next start, and Bob's.
    """
    bob, ann = await laptops.start("bob", key=bob_key), await laptops.start("ann", "bob")
    first = await ann.submit(bid(1))
    await laptops.stop("ann")
    laptops.copy("ann", "backup")
    laptops.network.partition(["ann"])
    ann = await laptops.start("ann", clock=lambda: bob.now().timestamp() + LEAD_S, alone=True)
    await ann.submit(command(first.order_id))
    await laptops.stop("ann")
    laptops.network.heal()
    ann = await laptops.start("ann", "bob")
    await ann.wait_until_caught_up()
    await trio.sleep(1)
    if restores:
        await laptops.stop("ann")
        laptops.copy("backup", "ann")
        ann = await laptops.start("ann", "bob")
        await ann.wait_until_caught_up()
    return ann, bob


async def test_call_cancels_the_other_orders_and_raises_until_the_order_is_due(tmp_path):
    async with open_laptops(tmp_path, GENESIS) as laptops:
        ann, bob = await sign_ahead(laptops, lambda _: bid(2))
        began_s = trio.current_time()
        for market in (None, "TEA"):
            with pytest.raises(gb.ClockError, match=FUTURE_ORDER):
                await ann.cancel_orders(market)
        assert await ann.cancel_orders("JAM") == []
        assert bids_at(ann) == [] and trio.current_time() - began_s < 1
        assert cancel_count(ann) == 1, "none is signed that would be rejected"
        await trio.sleep(LEAD_S)
        assert bids_at(bob) == [2] and len(await ann.cancel_orders()) == 1
        await gb.wait_until_equal([ann, bob])
        assert bids_at(bob) == []


async def test_call_waits_for_an_order_that_is_due_within_seconds(tmp_path):
    async with open_laptops(tmp_path, GENESIS) as laptops:
        ann, bob = await sign_ahead(laptops, lambda _: bid(2))
        await trio.sleep((ann.replica.delivery.next_release_ms - ann.running.local_ms) / 1_000 - 3)
        assert bids_at(ann) == [1] and len(await ann.cancel_orders()) == 2
        await trio.sleep(5)
        assert bids_at(bob) == []


@pytest.mark.parametrize("restores", [False, True], ids=["intact store", "backup"])
async def test_order_that_cannot_rest_counts_too(tmp_path, restores):
    async with open_laptops(tmp_path, GENESIS) as laptops:
        order = gb.MarketOrder("JAM", "buy", quantity=1)
        ann, _ = await sign_ahead(laptops, lambda _: order, restores=restores)
        with pytest.raises(gb.ClockError, match=FUTURE_ORDER):
            await ann.cancel_orders("JAM")


async def test_call_raises_with_witnesses_too(tmp_path):
    key = gb.Keypair.from_seed(bytes(32))
    async with open_laptops(tmp_path, GENESIS.changed(witnesses=[key.peer_id])) as laptops:
        ann, bob = await sign_ahead(laptops, lambda _: bid(2), bob_key=key)
        for market in ("JAM", "TEA"):  # in its only log, every cancel waits behind that order
            with pytest.raises(gb.ClockError, match=FUTURE_ORDER):
                await ann.cancel_orders(market)
        await trio.sleep(LEAD_S)
        assert await ann.cancel_orders() == [] and bids_at(bob) == []


async def test_cancel_all_at_the_prompt_follows_the_same_rule(tmp_path):
    async with open_laptops(tmp_path, GENESIS) as laptops:
        ann, _ = await sign_ahead(laptops, lambda _: bid(2))
        with pytest.raises(gb.ClockError, match=f"{FUTURE_ORDER}.* other orders are cancelled"):
            await Session(ann).answer("cancel all")
        assert bids_at(ann) == []


def cancel_count(peer):
    return sum(isinstance(record.command, gb.CancelOrder) for record in peer.commands("TEA"))


async def test_future_dated_cancel_does_not_stand_in_for_one_that_counts_now(tmp_path):
    async with open_laptops(tmp_path, GENESIS) as laptops:
        ann, bob = await sign_ahead(laptops, gb.CancelOrder)
        await bob.submit(ask(1))  # a rollback could reopen the bid that this fills
        await trio.sleep(1)
        for _ in range(2):
            assert await ann.cancel_orders() == [] and cancel_count(ann) == 1


@pytest.mark.parametrize("reads_order_first", [False, True])
async def test_cancel_that_precedes_its_order_does_not_count(tmp_path, reads_order_first):
    async with open_laptops(tmp_path, GENESIS) as laptops:
        ann, bob = await sign_ahead(laptops, lambda _: bid(2))
        (first,) = ann.orders()
        if reads_order_first:
            await ann.cancel_orders("JAM")
        await ann.submit(gb.CancelOrder(first.order_id))
        await ann.submit(gb.CancelOrder(first.order_id._replace(seq=first.order_id.seq + 1)))
        await trio.sleep(LEAD_S)
        await bob.submit(ask(2))
        await trio.sleep(1)
        assert len(ann.trades("TEA")) == 1
        assert await ann.cancel_orders() == [] and cancel_count(ann) == 3
