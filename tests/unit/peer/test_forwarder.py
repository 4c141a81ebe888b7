"""The relay serves current witnesses only, within its limits, and never dials."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio
from support.homes import HOMES, group_of, key_of
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.errors import ConnectionLost, Unreachable
from gossipbook.finality.overlay.junction import WAIT_US

pytestmark = virtual_time

ONE, TWO, THREE, FOUR = HOMES


@asynccontextmanager
async def bare_endpoints(group, *names):
    """Yield open transport endpoints that use members' keys but have no peer behind them."""
    async with AsyncExitStack() as stack:
        endpoints = {}
        for name in names:
            opening = group.network.transport(name).open(group.genesis, key_of(name))
            endpoints[name] = await stack.enter_async_context(opening)
        yield endpoints


async def tunnel(endpoints, caller, target):
    server, key = key_of("server").peer_id, key_of(target).peer_id
    return await endpoints[caller].open_tunnel(b"server", server, key)


async def both_ends(endpoints, first, second):
    ends = {}

    async def open_end(caller, target):
        ends[caller] = await tunnel(endpoints, caller, target)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(open_end, first, second)
        nursery.start_soon(open_end, second, first)
    return ends[first], ends[second]


async def start_server(group, **limits):
    """Start a relay that treats all witnesses as linked to it."""
    server = await group.start("server", config=gb.GossipConfig(**limits))
    server.running.finality.tunnels.can_call = lambda _: True
    server._driver.forwarder._give = lambda _: None
    return server._driver.forwarder


async def seconds_to_carry(ends, size_bytes):
    began_s, pieces = trio.current_time(), size_bytes // 1_000

    async def carry(sender, receiver):
        for _ in range(pieces):
            await sender.send([bytes(1_000)])
            await receiver.receive()

    async with trio.open_nursery() as nursery:
        for pair in ends:
            nursery.start_soon(carry, *pair)
    return trio.current_time() - began_s


@pytest.mark.parametrize(("caller", "target"), [(ONE, THREE), (THREE, ONE), (ONE, ONE)])
async def test_relay_refuses_a_tunnel_unless_it_joins_two_witnesses(caller, target):
    async with group_of(["server", *HOMES], [ONE, TWO]) as group:
        await start_server(group)
        async with bare_endpoints(group, caller) as endpoints:
            with trio.fail_after(1), pytest.raises(Unreachable):
                await tunnel(endpoints, caller, target)


async def test_relay_does_not_dial_a_witness_that_is_not_linked():
    async with group_of(["server", *HOMES], [ONE, TWO]) as group:
        await group.start("server")
        async with bare_endpoints(group, ONE, TWO) as endpoints:
            with trio.fail_after(1), pytest.raises(Unreachable):
                await tunnel(endpoints, ONE, TWO)
            with trio.move_on_after(10):
                await endpoints[TWO].accept()
                raise AssertionError("the relay dialled")


async def test_tunnel_count_is_limited_and_idle_tunnels_are_closed():
    async with group_of(["server", *HOMES], HOMES) as group:
        forwarder = await start_server(group, relay_tunnels=1)
        async with bare_endpoints(group, *HOMES) as endpoints:
            first, _ = await both_ends(endpoints, ONE, TWO)
            with trio.fail_after(1), pytest.raises(Unreachable):
                await tunnel(endpoints, THREE, FOUR)
            with trio.fail_after(WAIT_US / 1e6), pytest.raises(ConnectionLost):
                await first.receive()
            await both_ends(endpoints, THREE, FOUR)
            assert forwarder.junction.tunnel_count == 1


@pytest.mark.parametrize(
    ("limits", "expected_s"),
    [({"tunnel_bytes_per_s": 10_000}, 5), ({"relay_bytes_per_s": 10_000}, 10)],
)
async def test_bandwidth_is_limited_per_tunnel_and_in_total(limits, expected_s):
    async with group_of(["server", *HOMES], HOMES, latency_s=0.001) as group:
        forwarder = await start_server(group, **limits)
        async with bare_endpoints(group, *HOMES) as endpoints:
            ends = [await both_ends(endpoints, ONE, TWO), await both_ends(endpoints, THREE, FOUR)]
            assert await seconds_to_carry(ends, 50_000) == pytest.approx(expected_s, abs=0.6)
            assert forwarder.relayed_bytes == 100_000


@pytest.mark.long
async def test_tunnels_of_a_removed_witness_are_closed():
    async with group_of(["server", *HOMES]) as group:
        server = await group.start("server")
        for home in HOMES:
            await group.start(home, "server")
        await group.until_meshed(HOMES)
        await group.final_after(ONE)
        forwarder = server._driver.forwarder
        assert forwarder.junction.tunnel_count == 6
        for name in "server", ONE, TWO, THREE:
            await group[name].approve(gb.Remove(key_of(FOUR).peer_id))
        await until(lambda: forwarder.junction.tunnel_count == 3, "three tunnels end", within_s=5)
        await group.final_after(ONE)


async def test_peer_without_witnesses_refuses_a_tunnel_at_once():
    network, genesis = gb.MemoryNetwork(), gb.Genesis("plain", [gb.Market("TEA")])
    async with (
        gb.open_peer(genesis, keypair(1), transport=network.transport("relay")) as relay,
        network.transport("caller").open(genesis, keypair(2)) as caller,
    ):
        with trio.fail_after(1), pytest.raises(Unreachable):
            await caller.open_tunnel(b"relay", relay.peer_id, keypair(3).peer_id)
