"""A program for a network namespace of its own, in which it changes the machine's addresses."""

import asyncio
import socket
import subprocess
from pathlib import Path

import trio

import gossipbook as gb
from gossipbook import aio
from gossipbook.peer.final import stopping
from gossipbook.peer.folder import route_transport
from gossipbook.services import lan
from gossipbook.transport.address import parse


async def guest_follows_and_founder_keeps_its_choice():
    set_addresses("10.1.0.1")
    async with (
        gb.start_market("ann", listen="10.1.0.1:7000", autopilot=True) as ann,
        gb.join_market(ann.invite(), "bob", autopilot=True) as bob,
    ):
        async with gb.join_market(ann.invite(), "cat", listen=False) as cat:
            await until(lambda: cat.peer_id in bob.membership.members)
        port = parse(bob.address).port
        set_addresses("10.2.0.1")
        moved = f"10.2.0.1:{port}"
        await until(lambda: bob.address == moved)
        await trio.sleep(0.2)
        saved = Path("bob/guest-address").read_text
        assert saved() == f"10.1.0.1:{port}\n", "no link has shown that the new one leads anywhere"
        async with gb.open_folder("cat", listen=False, bootstrap=[moved]):
            await until(lambda: saved() == f"{moved}\n")
        assert bob.address == bob.reachability.address == bob.invite().partition("/")[0] == moved
        assert answers("10.2.0.1", port) and not answers("127.0.0.1", port)
        assert ann.address == "10.1.0.1:7000" and not answers("10.2.0.1", 7000)

        set_addresses("10.2.0.1", "10.1.0.1")
        await until(lambda: bob.address == f"10.1.0.1:{port}")
        assert answers("10.1.0.1", port) and answers("10.2.0.1", port), "an invitation has it"
    assert not answers("10.1.0.1", port) and not answers("10.2.0.1", port)


async def member_wakes_without_an_address():
    set_addresses()
    async with aio.open_folder("bob", autopilot=True) as bob:
        assert bob.address is None
        set_addresses("10.3.0.1")
        while bob.address is None:
            await asyncio.sleep(0.01)
        assert bob.address.startswith("10.3.0.1:")
        assert (await bob.invite()).startswith(f"{bob.address}/")


async def dial_states_the_new_address_at_once():
    set_addresses("10.4.0.1")
    genesis, key = gb.Genesis("dial", [gb.Market("TEA")]), gb.Keypair.generate
    moving = route_transport.RouteTransport(towards=None, last=parse("10.4.0.1:7001"))
    async with (
        gb.TlsTransport("0.0.0.0:7000").open(genesis, key()) as listener,
        moving.open(genesis, key()) as dialler,
    ):
        set_addresses("10.5.0.1")
        await dialler.dial(b"10.5.0.1:7000", None)
        assert (await listener.accept()).address == b"10.5.0.1:7001"


async def discovery_follows_a_selected_interface():
    set_addresses("10.6.0.1")
    genesis, key = gb.Genesis("lan", [gb.Market("TEA")]), gb.Keypair.generate
    async with (
        gb.open_peer(genesis, key(), transport=gb.TlsTransport("0.0.0.0:7000")) as announced,
        gb.open_peer(genesis, key(), transport=gb.TlsTransport()) as seeker,
        lan.announce_and_find(announced, genesis, interfaces=["10.6.0.1"]),
    ):
        set_addresses("10.7.0.1")
        async with lan.announce_and_find(seeker, genesis):
            await until(seeker.links)
        assert seeker.links()[0].address == "10.7.0.1:7000"


def set_addresses(*hosts):
    ip("address flush dev wlan0", *[f"address add {host}/24 dev wlan0" for host in hosts])


def ip(*commands):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def answers(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


async def until(condition):
    with trio.fail_after(60):
        while not condition():
            await trio.sleep(0.01)


if __name__ == "__main__":
    ip("link add wlan0 type veth peer name air", "link set wlan0 addrgenmode none")
    ip("link set air addrgenmode none", "link set air up", "link set wlan0 up")
    trio.run(dial_states_the_new_address_at_once)
    route_transport.CHECK_S = lan.CHECK_S = 0.02
    stopping.HANDOVER_S = 0.1  # nobody takes the seat when the founder stops
    trio.run(guest_follows_and_founder_keeps_its_choice)
    asyncio.run(member_wakes_without_an_address())
    trio.run(discovery_follows_a_selected_interface)
