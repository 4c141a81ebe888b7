"""``retry=True`` places commands at most once, and ends only for a reason that it reports."""

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest
import trio
from support.repetition import repeated
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

pytestmark = virtual_time

HOST = keypair(1).peer_id
SEALED = gb.Genesis("retries", GENESIS.markets, [HOST], witnesses=[HOST], checkpoint_every=8)


async def fill_disk(cluster):
    cluster.set_store_failing(2, True)
    return partial(cluster.set_store_failing, 2, False)


async def set_clock_back(cluster):
    cluster.set_clock_offset(2, -3_600)
    await trio.sleep(10)
    return partial(cluster.set_clock_offset, 2, 0)


async def restart_offline(cluster):
    await cluster.crash(2)
    cluster.partition([2])
    await cluster.restart(2)
    return cluster.heal


@pytest.mark.parametrize("begin_fault", repeated([fill_disk, set_clock_back, restart_offline]))
async def test_calls_outlast_a_fault_and_are_placed_once_in_their_order(begin_fault, caplog):
    async with testing.open_cluster(GENESIS, 3, witnesses=1) as cluster:
        end_fault = await begin_fault(cluster)
        peer = cluster.peers[2]
        with trio.move_on_after(6) as cancelled:
            await peer.submit(limit(price=9), client_id=1, retry=True)
        assert cancelled.cancelled_caught
        async with trio.open_nursery() as nursery:
            for price in 1, 2, 2, 3:
                place = partial(peer.place, client_id=1 + price, retry=True)
                nursery.start_soon(place, limit(price=price))
                await trio.sleep(2.1)
            with pytest.raises(gb.RETRYABLE_ERRORS):  # it cannot cover them
                await peer.cancel_orders()
            await trio.sleep(0.05)  # until that attempt has failed for all of them
            end_fault()
        assert [record.command.price for record in peer.commands("ONE")] == [1, 2, 3]
    assert caplog.text.count("keeps retrying a call") == 1


@pytest.mark.parametrize("begin_fault", repeated([fill_disk, set_clock_back, restart_offline]))
async def test_equal_calls_without_ids_outlast_a_fault_and_are_each_placed_once(begin_fault):
    async with testing.open_cluster(GENESIS, 3, witnesses=1) as cluster:
        end_fault = await begin_fault(cluster)
        peer = cluster.peers[2]
        async with trio.open_nursery() as nursery:
            for call in peer.submit, peer.place:
                nursery.start_soon(partial(call, limit(), retry=True))
            await trio.sleep(6)
            assert not peer.commands("ONE")
            end_fault()
        assert len(peer.commands("ONE")) == 2


@pytest.mark.long
async def test_retry_waits_for_an_admission_and_ends_at_a_removal():
    network, key = gb.MemoryNetwork(), keypair(2).peer_id
    async with (
        at_address(network, 1, "host", genesis=SEALED) as host,
        at_address(network, 2, "bot", "host", genesis=SEALED) as bot,
    ):
        await host.approve(gb.ListMarket(gb.Market("JAM")))
        jam = gb.LimitOrder("JAM", "buy", price=1, quantity=1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(bot.place, limit(), client_id=1, retry=True))
            nursery.start_soon(partial(bot.place, jam, client_id=2, retry=True))
            await trio.sleep(20)
            await host.approve(gb.Admit(key, witness=False))
        assert len(bot.orders()) == 2
        with pytest.raises(gb.UnknownMarket):
            await bot.submit(replace(jam, market="HAM"), client_id=3, retry=True)
        await host.approve(gb.Remove(key))
        await trio.sleep(5)
        with trio.fail_after(1), pytest.raises(gb.NotAMember):
            await bot.submit(limit(), client_id=3, retry=True)


@pytest.mark.long
async def test_retry_takes_no_pruned_client_id_for_success():
    async with gb.open_peer(SEALED, keypair(1)) as peer:
        for client_id in range(2, 30):
            await peer.place(gb.MarketOrder("ONE", "buy", quantity=1), client_id=client_id)
            await trio.sleep(2)
        with pytest.raises(gb.ClientIdTooOld):
            await peer.submit(limit(), client_id=1, retry=True)


class UndecidedOnce(gb.MemoryStore):
    is_written = False

    @asynccontextmanager
    async def open(self, genesis, peer_id):
        async with super().open(genesis, peer_id) as opened:
            write = opened.write

            async def fail(transaction):
                opened.write = write
                if self.is_written:
                    await write(transaction)
                raise gb.WriteUndecided("the disk does not answer")

            opened.write = fail
            yield opened


@pytest.mark.parametrize("is_written", [False, True])
async def test_retry_resolves_an_undecided_write(is_written):
    store = UndecidedOnce()
    store.is_written = is_written
    async with gb.open_peer(GENESIS, keypair(1), store=store) as peer:
        receipt = await peer.submit(limit(), client_id=1, retry=True)
        assert [order.order_id for order in peer.orders()] == [receipt.order_id]


@pytest.mark.parametrize("is_written", [False, True])
async def test_retry_without_an_id_repeats_only_the_calls_outside_an_undecided_write(is_written):
    store = UndecidedOnce()
    store.is_written = is_written
    async with gb.open_peer(GENESIS, keypair(1), store=store) as peer:
        with pytest.raises(gb.WriteUndecided):
            await peer.submit(limit(price=1), retry=True)
        with trio.move_on_after(0.1) as timeout:
            await peer.submit(limit(price=2), retry=True)
        assert timeout.cancelled_caught
        await peer.submit(limit(price=3), retry=True)
        await trio.sleep(5)
        assert [order.price for order in peer.orders()] == ([3, 1] if is_written else [3])


async def test_undecided_write_that_is_being_retried_is_exposed_once():
    store = UndecidedOnce()
    async with (
        gb.open_peer(SEALED, keypair(1), store=store) as peer,
        trio.open_nursery() as nursery,
    ):
        await peer.wait_until_caught_up()
        nursery.start_soon(partial(peer.submit, limit("buy", quantity=2), client_id=1, retry=True))
        for _ in range(30):
            await trio.sleep(0.1)
            assert peer.exposure("ONE")["buy"] == 2


async def test_retry_that_is_cancelled_after_an_undecided_write_says_so():
    async with gb.open_peer(GENESIS, keypair(1), store=UndecidedOnce()) as peer:
        with pytest.raises(gb.WriteUndecided), trio.move_on_after(0.4):
            await peer.submit(limit(), client_id=1, retry=True)


async def test_retry_ends_when_the_peer_closes():
    async def submit():
        with pytest.raises(gb.PeerClosed, match="before it signed"):
            await peer.submit(limit(), client_id=1, retry=True)

    store = gb.MemoryStore()
    store.failing = True
    async with (
        trio.open_nursery() as nursery,
        gb.open_peer(GENESIS, keypair(1), store=store) as peer,
    ):
        nursery.start_soon(submit)
        await trio.sleep(1.1)


@pytest.mark.long
async def test_receipts_waits_for_the_outcomes_that_closed_during_an_absence():
    genesis = GENESIS.changed(witnesses=[testing.peer_key(0)], checkpoint_every=8)
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host, bot = cluster.peers
        await host.place(limit("sell"))
        receipt = await bot.submit(limit("buy"), client_id=1)
        await cluster.leave(1)
        for _ in range(20):
            await host.place([gb.MarketOrder("ONE", "buy", quantity=1)] * 8)
            await trio.sleep(3)
        bot = await cluster.restart(1)
        await bot.wait_until_caught_up()
        assert [found.order_id for found in await bot.receipts(1)] == [receipt.order_id]
