"""Tunnels between witnesses behind NAT: opening them, and moving them to another route."""

import pytest
import trio
from support.homes import HOMES, group_of
from support.repetition import repeated
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

PAIR = HOMES[:2]
NO_RELAY = gb.GossipConfig(relay_tunnels=0)


async def start_all(group, servers, homes):
    for server in servers:
        await group.start(server, *servers[: servers.index(server)])
    await group.until_meshed(servers)  # so that the first one knows their addresses
    for home in homes:
        await group.start(home, servers[0])
    await group.until_meshed(homes)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(2), in_ci=1))
async def test_witnesses_behind_nat_link_through_a_relay(seed):
    async with group_of(["server", *HOMES], seed=seed) as group:
        await start_all(group, ["server"], HOMES)
        assert group.links("home1") == {"server": None} | dict.fromkeys(HOMES[1:], "server")
        await group.final_after("home1")
        assert await group.final_after("home2") < 0.5


@pytest.mark.long
async def test_witnesses_that_can_dial_each_other_open_no_tunnel():
    async with group_of(["a", "b", "c", "home1"]) as group:
        await start_all(group, ["a", "b", "c"], ["home1"])
        await trio.sleep(10)
        assert group.links("home1") == {"a": None, "b": None, "c": None}


@pytest.mark.long
async def test_members_that_are_not_witnesses_get_no_tunnel():
    async with group_of(["server", *PAIR], ["server", "home1"]) as group:
        await group.start("server")
        for home in PAIR:
            await group.start(home, "server")
        await trio.sleep(15)
        assert group.links("home2") == {"server": None}


@pytest.mark.long
async def test_peer_with_relaying_disabled_is_not_used_as_a_relay():
    async with group_of(["off", "on", *PAIR], PAIR) as group:
        await group.start("off", config=NO_RELAY)
        for home in PAIR:
            await group.start(home, "off")
        await trio.sleep(20)
        assert group.links("home1") == {"off": None}
        await group.start("on", "off")
        await group.until_meshed(PAIR, within_s=30)
        assert group.links("home1")["home2"] == "on"


@pytest.mark.long
async def test_witnesses_linked_to_different_relays_still_open_a_tunnel():
    apart = gb.GossipConfig(link_target=1, links_dialled=1)
    async with group_of(["east", "west", *PAIR], PAIR) as group:
        await group.start("east")
        await group.start("west", "east")
        await group.start("home1", "east", config=apart)
        await group.start("home2", "west", config=apart)
        await group.until_meshed(PAIR)
        await group.final_after("home1")


@pytest.mark.long
async def test_tunnel_moves_to_a_direct_link_when_a_port_opens():
    async with group_of(["server", *PAIR], PAIR) as group:
        await start_all(group, ["server"], PAIR)
        await trio.sleep(60)
        group.network.set_dialable("home2", True)
        await until(lambda: group.links("home1")["home2"] is None, "direct", within_s=900)
        await group.tasks.crash("server")
        assert await group.final_after("home1") < 0.5


@pytest.mark.long
async def test_tunnel_moves_to_another_relay_when_its_relay_crashes():
    async with group_of(["a", "b", *PAIR], PAIR) as group:
        await start_all(group, ["a", "b"], PAIR)
        await trio.sleep(10)
        relay = group.links("home1")["home2"]
        await group.tasks.crash(relay)
        assert await group.final_after("home1") < 3
        assert {relay, group.links("home1")["home2"]} == {"a", "b"}


@pytest.mark.long
@pytest.mark.parametrize("delay_s", [3, None], ids=["delays", "drops"])
async def test_tunnel_leaves_a_live_relay_that_delays_or_drops_its_traffic(delay_s, monkeypatch):
    async with group_of(["a", "b", *PAIR], PAIR) as group:
        await start_all(group, ["a", "b"], PAIR)
        await trio.sleep(10)
        relay = group.links("home1")["home2"]

        def degrade(leg):
            send = leg.send

            async def degraded_send(pieces):
                if delay_s is not None:
                    await trio.sleep(delay_s)
                    await send(pieces)

            leg.send = degraded_send

        for leg in group[relay]._driver.forwarder.junction.legs.values():
            degrade(leg.connection)
        await until(
            lambda: group.links("home1").get("home2", relay) != relay, "it moves", within_s=60
        )
        await group.final_after("home1")
        assert await group.final_after("home1") < 0.5


@pytest.mark.long
async def test_finality_resumes_within_5_s_after_a_long_partition():
    async with group_of(["server", *HOMES]) as group:
        await start_all(group, ["server"], HOMES)
        await group.final_after("home1")
        group.network.partition(["server"])
        await trio.sleep(120)
        group.network.heal()
        assert await group.final_after("home1") <= 5
