"""Real processes that reach each other at IPv6 link-local addresses.

Machine N is a network namespace without a route out, with the address fe80::N at its interface
``lanN``. So a zone that is copied from another machine never works.
"""

import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
from campaigns.e2e.namespaces import Namespace, why_unavailable

import gossipbook as gb
from gossipbook.cli.demo.processes import PeerProcess

pytestmark = pytest.mark.long

NUMBERS = 1, 2, 3
TIMEOUT_S = 120


class Lan:
    def __init__(self, stack, folder):
        self._stack, self._folder = stack, folder
        self._switch = Namespace(stack)
        self._switch.run("ip link add bridge0 up type bridge mcast_snooping 0")
        self.machines = {number: self._machine(number) for number in NUMBERS}
        self.keys = {n: gb.Keypair.load_or_create(folder / f"{n}.key").peer_id for n in NUMBERS}
        members = [*self.keys.values()]
        gb.Genesis("zones", [gb.Market("TEA")], members, witnesses=members).save(folder / "network")

    def _machine(self, number):
        machine = Namespace(self._stack)
        machine.run(
            f"ip link add lan{number} type veth peer name port{number} netns {self._switch.pid}",
            f"ip link set lan{number} addrgenmode none",
            f"ip link set lan{number} up",
            f"ip address add fe80::{number}/64 dev lan{number} nodad",
            f"ip address add 192.168.0.{number}/24 dev lan{number}",  # for multicast DNS
        )
        self._switch.run(f"ip link set port{number} master bridge0 up")
        return machine

    def start(self, number, *options):
        folder = self._folder
        files = {"key": folder / f"{number}.key", "store": folder / f"{number}.db"}
        peer = PeerProcess(str(number), network=folder / "network", **files)
        peer.program = [*self.machines[number].prefix, *peer.program]
        peer.start(*options)
        self._stack.callback(peer.kill)
        return peer

    def direct_address(self, peer, number):
        """Wait until the peer has a link to this machine that is no tunnel. Return its address."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            for link in peer.ask("peers")["peers"]:
                if link["peer_id"] == self.keys[number].hex() and link["via"] is None:
                    return link["address"]
            time.sleep(0.2)
        pytest.fail(f"no link to machine {number}\n{peer.logged()}")


@pytest.fixture
def lan(tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    with ExitStack() as stack:
        yield Lan(stack, tmp_path)


def test_observed_advertised_gossiped_and_stored_addresses_have_the_local_zone(lan):
    first = lan.start(1, "--listen", "[::]:7000")
    second = lan.start(2, "--listen", "[fe80::2%lan2]:7000", "--join", "[fe80::1%lan2]:7000")
    assert lan.direct_address(first, 2) == "[fe80::2%lan1]:7000"
    third = lan.start(3, "--listen", "[::]:7000", "--join", "[fe80::1%lan3]:7000")
    assert lan.direct_address(first, 3) == "[fe80::3%lan1]:7000"
    assert lan.direct_address(third, 2) == "[fe80::2%lan3]:7000"
    second.kill()
    first.leave()
    restarted = lan.start(1)  # it does not listen, so it must dial a stored address
    assert lan.direct_address(restarted, 3) == "[fe80::3%lan1]:7000"


def test_discovered_address_has_the_local_zone(lan):
    lan.start(1, "--lan", "--listen", "[fe80::1%lan1]:7000")
    assert lan.direct_address(lan.start(2, "--lan"), 1) == "[fe80::1%lan2]:7000"


PRELUDE = """
import sys, trio, gossipbook as gb
genesis, keypair = gb.Genesis("zones", [gb.Market("TEA")]), gb.Keypair.generate()
"""

DISCOVER_OVER_IPV6 = """
from gossipbook.services.lan import announce_and_find

async def main(interface, listen=None):
    async with (
        gb.open_peer(genesis, keypair, transport=gb.TlsTransport(listen)) as peer,
        announce_and_find(peer, genesis, interfaces=[interface]),
    ):
        while listen or not peer.links():
            await trio.sleep(0.1)
        print(peer.links()[0].address)

trio.run(main, *sys.argv[1:])
"""

LISTEN_AND_DIAL = """
from urllib.request import ProxyHandler, build_opener
from gossipbook.services.web import serve

async def main():
    for host in "fe80::1", "fe80::1%nope":
        for opening in (
            lambda: gb.TlsTransport(f"[{host}]:7000").open(genesis, keypair),
            lambda: serve(peer, host=host, port=0),
        ):
            async with gb.open_peer(genesis, keypair) as peer:
                try:
                    await opening().__aenter__()
                except gb.UsageError as error:
                    print(error)
        async with gb.TlsTransport().open(genesis, keypair) as endpoint:
            try:
                await endpoint.dial(f"[{host}]:7000".encode(), None)
            except gb.GossipbookError as error:
                print(error)
    async with (
        gb.open_peer(genesis, keypair) as peer,
        serve(peer, host="fe80::1%lan1", port=8080) as url,
    ):
        page = await trio.to_thread.run_sync(build_opener(ProxyHandler({})).open, url)
        print(url.partition("#")[0], page.status)

trio.run(main)
"""


def python_on(machine, program, *arguments):
    return [*machine.prefix, sys.executable, "-c", PRELUDE + program, *arguments]


def output_of(command):
    return subprocess.check_output(command, text=True, timeout=TIMEOUT_S).splitlines()


def test_peer_is_discovered_by_multicast_over_ipv6(lan):
    announcing = python_on(lan.machines[1], DISCOVER_OVER_IPV6, "fe80::1", "[::]:7000")
    with subprocess.Popen(announcing) as announcer:
        try:
            found = output_of(python_on(lan.machines[2], DISCOVER_OVER_IPV6, "fe80::2%lan2"))
        finally:
            announcer.kill()
    assert found == ["[fe80::1%lan2]:7000"]


def test_missing_or_unknown_zone_is_named_and_url_escapes_the_zone(lan):
    *errors, page = output_of(python_on(lan.machines[1], LISTEN_AND_DIAL))
    remedy = "name an interface of this machine, as in [fe80::1%eth0]"
    assert [error.rpartition(": ")[2] for error in errors] == [
        *[f"a link-local address needs a zone; {remedy}"] * 3,
        *[f"the zone 'nope' is unknown; {remedy}"] * 3,
    ]
    assert page == "http://[fe80::1%25lan1]:8080/ 200"
