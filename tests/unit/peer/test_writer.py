"""A peer that closes awaits its writes, unless a cancellation has orphaned them."""

import pytest
import trio
from support.shop import ANN, BOB, ORDER, Shop
from support.task_backends import QueueStore
from support.virtual_time import virtual_time

import gossipbook as gb


class UsersStore(gb.MemoryStore):
    """A store of a user's class that needs no task."""


async def seconds_to_close(store, *, cancel_after_s, lingers_s=0):
    """Ann's block ends soon after she has received an entry."""
    shop = Shop()
    async with shop.open(BOB) as bob:
        with trio.CancelScope() as scope:
            async with shop.open(ANN, BOB, store=store) as ann:
                await trio.sleep(30)
                await bob.submit(ORDER)
                await gb.wait_until_equal([ann, bob])
                began = trio.current_time()
                scope.deadline = began + cancel_after_s
                await trio.sleep(lingers_s)
        return trio.current_time() - began


@pytest.mark.parametrize("lingers_s", [0, 1], ids=["while it closes", "in the block"])
@virtual_time
async def test_cancellation_during_a_write_does_not_hang_the_peer(lingers_s):
    store = QueueStore(write_s=1)
    assert await seconds_to_close(store, cancel_after_s=0.5, lingers_s=lingers_s) < 6


@virtual_time
async def test_recovery_begins_no_write_while_a_cancelled_block_cleans_up():
    shop = Shop()
    async with shop.open(BOB):
        with trio.move_on_at(3):
            async with shop.open(ANN, BOB, store=QueueStore(), rejoin=True):
                try:
                    await trio.sleep_forever()
                finally:
                    with trio.CancelScope(shield=True):
                        await trio.sleep(2)
        assert trio.current_time() < 6


@pytest.mark.parametrize(
    ("kind", "write_s", "cancel_after_s"),
    [(QueueStore, 20, 100), (UsersStore, 4, 0.5), (gb.MemoryStore, 20, 0.5)],
    ids=["not cancelled", "still writing", "built in"],
)
@virtual_time
async def test_slow_store_gets_the_last_entries(kind, write_s, cancel_after_s):
    store = kind(write_s=write_s)
    await seconds_to_close(store, cancel_after_s=cancel_after_s)
    assert len(store) == 1


@virtual_time
async def test_peer_that_keeps_trading_does_not_hold_up_a_failed_block():
    async def trade(peer):
        for _ in range(200):
            await peer.submit(ORDER)
            await trio.sleep(0.1)

    shop = Shop()
    async with shop.open(BOB) as bob, trio.open_nursery() as nursery:
        nursery.start_soon(trade, bob)
        with pytest.raises(LookupError):
            async with shop.open(ANN, BOB, store=gb.MemoryStore(write_s=0.4)):
                await trio.sleep(2)
                raise LookupError
        assert trio.current_time() < 4
        nursery.cancel_scope.cancel()
