"""A volunteer hands over however its block ends, and on fast lines within Docker's 10 s."""

from contextlib import suppress

import pytest
import trio
from support.club import club, place_promptly
from support.protocol_driver import key
from support.task_backends import TaskStore, TaskTransport
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [virtual_time, pytest.mark.long]

GENESIS = gb.Genesis("club", [gb.Market("TEA")], witnesses=[key(1).peer_id], quorum="majority")
ORDER = gb.LimitOrder("TEA", "buy", price=5, quantity=1)


def volunteer(network, number, **options):
    transport = TaskTransport(network, str(number))
    options |= {"alone": True, "autopilot": True}
    return gb.open_peer(GENESIS, key(number), transport=transport, **options)


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_cancelled_witness_hands_over_on_a_transport_and_store_with_tasks(is_interrupted):
    network = gb.MemoryNetwork()
    async with volunteer(network, 2) as bob:
        with suppress(KeyboardInterrupt), trio.CancelScope() as scope:
            async with volunteer(network, 1, store=TaskStore(), bootstrap=["2"]):
                await trio.sleep(2)
                if is_interrupted:
                    raise KeyboardInterrupt
                scope.cancel()
                await trio.sleep_forever()
        assert scope.cancelled_caught != is_interrupted
        with trio.fail_after(2):
            await bob.place(ORDER)


@pytest.mark.parametrize("has_halted", [False, True])
async def test_blocked_handover_ends_within_8_s_with_a_warning(has_halted, caplog):
    network, store = gb.MemoryNetwork(), TaskStore()
    async with volunteer(network, 2):
        async with volunteer(network, 1, store=store, bootstrap=["2"]) as ann:
            await ann.place(ORDER)
            await trio.sleep(15)
            if has_halted:
                await ann.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)), wait=True)
            store.is_full = True
            stopped_s = trio.current_time()
        assert trio.current_time() - stopped_s < 8.01
        assert "the market now needs this peer" in caplog.text


@pytest.mark.parametrize(("fast_for_s", "slow_for_s"), [(0, 30), (0, 0), (5.7, 0), (8.1, 0)])
async def test_handover_on_a_slow_line_may_take_longer(fast_for_s, slow_for_s):
    async with club(2) as cluster:
        await trio.sleep(fast_for_s)
        cluster.set_link(gb.Link((0.9, 0.9)))
        await trio.sleep(slow_for_s)
        stopped_s = trio.current_time()
        await cluster.leave(0)
        assert trio.current_time() - stopped_s > 8.01
        await place_promptly(cluster.peers[1])


async def test_blocked_handover_on_a_slow_line_still_ends():
    async with club(2) as cluster:
        cluster.set_link(gb.Link((0.2, 0.2)))
        await trio.sleep(30)
        cluster.set_store_failing(0, True)
        stopped_s = trio.current_time()
        await cluster.leave(0)
        assert 10 <= trio.current_time() - stopped_s < 13


async def test_handover_that_begins_late_on_a_failing_link_ends_within_8_s(caplog):
    network, store = gb.MemoryNetwork(), TaskStore()

    async def trade_one_fault_for_another():
        await trio.sleep(5.5)
        store.is_full = False
        while ann.peer_id in ann.membership.witnesses and trio.current_time() < stopped_s + 7:
            await trio.sleep(0.001)
        network.partition(["1"])

    async with volunteer(network, 2), trio.open_nursery() as nursery:
        async with volunteer(network, 1, store=store, bootstrap=["2"]) as ann:
            await trio.sleep(5)
            store.is_full, stopped_s = True, trio.current_time()
            nursery.start_soon(trade_one_fault_for_another)
        assert 7 < trio.current_time() - stopped_s < 8.01
        assert "before its handover is complete" in caplog.text
