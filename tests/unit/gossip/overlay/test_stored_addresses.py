"""Which addresses outlast a restart, and which of them are dialled first."""

import pytest
import trio
from support.protocol_driver import key
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = pytest.mark.long

GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
HOST, REGULAR = 1, 2


def start(network, number, *contacts, **options):
    transport, bootstrap = network.transport(f"at-{number}"), [f"at-{n}" for n in contacts]
    options |= {"transport": transport, "bootstrap": bootstrap, "seed": number}
    return gb.open_peer(GENESIS, key(number), **options)


async def visits(network, numbers, stay_s):
    for number in numbers:
        network.set_dialable(f"at-{number}", False)
        async with start(network, number, HOST):
            await trio.sleep(stay_s)


async def seconds_to_find_the_regular(network, store):
    began = trio.current_time()
    async with start(network, REGULAR, alone=True), start(network, HOST, store=store) as host:
        await host.wait_until_caught_up()
        return trio.current_time() - began


@virtual_time
async def test_brief_visitors_are_not_stored_but_a_later_regular_is():
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with start(network, HOST, store=store, alone=True):
        await visits(network, range(10, 30), 2)
        async with start(network, REGULAR, HOST):
            await trio.sleep(25)
    assert {*store._kept.peers} == {key(n).peer_id for n in [*range(10, 18), REGULAR]}


@virtual_time
async def test_each_peer_is_stored_as_soon_as_it_is_lasting():
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    config = gb.GossipConfig(peers_us=3_600_000_000)
    async with start(network, HOST, store=store, alone=True, config=config):
        await visits(network, range(10, 18), 2)
        async with start(network, 2, HOST):
            await trio.sleep(3)
            async with start(network, 3, HOST):
                await trio.sleep(8)
                assert [*store._kept.peers][8:] == [key(2).peer_id]
                await trio.sleep(3)
                assert [*store._kept.peers][9:] == [key(3).peer_id]


@pytest.mark.parametrize(("is_reversed", "limit_s"), [(False, 2), (True, 45)])
@virtual_time
async def test_restart_finds_the_regular_at_once_and_in_any_order_at_last(is_reversed, limit_s):
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with start(network, HOST, store=store, alone=True), start(network, REGULAR, HOST):
        await visits(network, range(10, 50), 0.1)
        await trio.sleep(20)
    assert len(store._kept.peers) == 41
    if is_reversed:
        store._kept.peers = dict(reversed(store._kept.peers.items()))
    assert await seconds_to_find_the_regular(network, store) < limit_s
