"""LAN discovery by multicast DNS, and the validation of announcements.

The tests with sockets run over the loopback interface, in real time: zeroconf has its own threads.
"""

import socket
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from datetime import timedelta
from functools import partial
from ipaddress import ip_interface
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest
import trio
from support.loopback import loopback_only
from support.scenario import GENESIS
from support.trio_peers import keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.cli.prompt.commands.invitations import describe_invitation
from gossipbook.identity import short
from gossipbook.peer.final import inspection as final_inspection

lan = pytest.importorskip("gossipbook.services.lan", reason="needs gossipbook[lan]")

from zeroconf import DNSOutgoing, ServiceBrowser, ServiceInfo, ServiceListener, Zeroconf  # noqa: E402

LOOPBACK = ["127.0.0.1"]
ALICE = keypair(1).peer_id
NETWORK = lan.network_label(GENESIS)
OWN = [ip_interface(address) for address in ("127.0.0.1/8", "192.168.1.4/24", "172.17.0.1/16")]


@loopback_only()
def has_multicast() -> bool:
    """Return whether multicast works over the loopback interface."""
    try:
        with (
            socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver,
            socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,
        ):
            receiver.bind(("", 0))
            group = socket.inet_aton("224.0.0.251") + socket.inet_aton("127.0.0.1")
            receiver.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
            receiver.settimeout(2)
            sender.setsockopt(
                socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton("127.0.0.1")
            )
            sender.sendto(b"?", ("224.0.0.251", receiver.getsockname()[1]))
            return receiver.recv(1) == b"?"
    except OSError:
        return False


@pytest.fixture(autouse=True)
def loopback_is_the_only_interface(monkeypatch: pytest.MonkeyPatch) -> None:
    """Confine zeroconf to loopback. By default it sends queries on every network interface."""

    def on_loopback(interfaces: object) -> Zeroconf:
        return Zeroconf(interfaces if isinstance(interfaces, list) else LOOPBACK)

    monkeypatch.setattr(lan, "Zeroconf", on_loopback)


needs_multicast = pytest.mark.skipif(
    not has_multicast(), reason="this machine sends no multicast over its loopback interface"
)


def label(peer: gb.Peer) -> str:
    """Return the service name under which a peer is announced."""
    return f"gossipbook-{peer.peer_id.hex()[:16]}.{lan.SERVICE_TYPE}"


def own_network() -> gb.Genesis:
    """Return a unique genesis, because concurrent tests receive each other's announcements."""
    return gb.Genesis(f"lan {uuid4()}", GENESIS.markets)


def opened(
    genesis: gb.Genesis, number: int, network: gb.MemoryNetwork
) -> AbstractAsyncContextManager[gb.Peer]:
    """Open a peer without links, whose in-memory address looks like a TCP address."""
    address = f"127.0.0.1:{7000 + number}"
    return gb.open_peer(genesis, gb.Keypair.generate(), transport=network.transport(address))


# ------------------------------------------------------------------ over multicast


@pytest.mark.long
@needs_multicast
@real_time
async def test_peers_discover_each_other_and_ignore_other_networks() -> None:
    network, ours, other = gb.MemoryNetwork(), own_network(), own_network()
    async with (
        opened(ours, 1, network) as alice,
        opened(ours, 2, network) as bob,
        opened(other, 3, network) as eve,
        lan.announce_and_find(eve, other, interfaces=LOOPBACK),
        lan.announce_and_find(alice, ours, interfaces=LOOPBACK),
        lan.announce_and_find(bob, ours, interfaces=LOOPBACK),
    ):
        await until(
            lambda: alice.peers() == [bob.peer_id] and bob.peers() == [alice.peer_id], "they met"
        )
        assert eve.peers() == []
        assert len(alice.running.address_book) == 1, "Eve's address was not even noted"


@pytest.mark.long
@needs_multicast
@real_time
async def test_announcement_received_after_closing_is_ignored(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """An exception in a callback scheduled with ``run_sync_soon`` would crash trio."""
    network, ours = gb.MemoryNetwork(), own_network()
    async with opened(ours, 1, network) as alice, opened(ours, 2, network) as bob:
        async with opened(ours, 3, network) as carol:
            pass
        found_bob = f"found {short(bob.peer_id)} on the local network"
        with caplog.at_level("INFO", "gossipbook.lan"):
            async with (
                lan.announce_and_find(bob, ours, interfaces=LOOPBACK),
                lan.announce_and_find(carol, ours, interfaces=LOOPBACK),
            ):
                await until(lambda: found_bob in caplog.text, "Carol's listener has discovered Bob")
        assert alice.peers() == carol.peers() == []


class Listener(ServiceListener):
    """A listener that tracks the names of the current announcements."""

    def __init__(self) -> None:
        self.names: set[str] = set()

    def add_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        self.names.add(name)

    def update_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        pass

    def remove_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        self.names.remove(name)


@pytest.mark.long
@needs_multicast
@real_time
async def test_announcement_is_withdrawn_when_the_with_block_ends() -> None:
    ours, listener = own_network(), Listener()
    async with opened(ours, 1, gb.MemoryNetwork()) as alice:
        name = label(alice)
        with Zeroconf(interfaces=LOOPBACK) as neighbour:
            ServiceBrowser(neighbour, lan.SERVICE_TYPE, listener)
            async with lan.announce_and_find(alice, ours, interfaces=LOOPBACK):
                await until(lambda: name in listener.names, "it is announced")
                ask = partial(neighbour.get_service_info, lan.SERVICE_TYPE, name, 30_000)
                info = await trio.to_thread.run_sync(ask)
                assert info is not None
                found = lan.decode(info, lan.network_label(ours), OWN)
                assert found == (alice.peer_id, "127.0.0.1:7001")
            await until(lambda: name not in listener.names, "it is withdrawn")


@real_time
async def test_unknown_interface_raises_usage_error() -> None:
    async with gb.open_peer(GENESIS, keypair(1), alone=True) as peer:
        with pytest.raises(gb.UsageError, match=r"203\.0\.113\.77.*127\.0\.0\.1"):
            async with lan.announce_and_find(peer, GENESIS, interfaces=["203.0.113.77"]):
                pass


@pytest.mark.long
@needs_multicast
@real_time
@pytest.mark.parametrize("address", ["127.0.0.1:7001", "localhost:7001", "[::1]:7001"])
async def test_loopback_address_is_announced_only_on_the_loopback_interface(
    address: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another machine that received a loopback address would dial itself."""
    monkeypatch.setattr(lan, "Zeroconf", lambda _: Zeroconf(LOOPBACK))  # no traffic on the LAN
    ours, transport = own_network(), gb.MemoryNetwork().transport(address)
    async with (
        gb.open_peer(ours, gb.Keypair.generate(), transport=transport) as alice,
        lan.announce_and_find(alice, ours),
    ):
        with Zeroconf(interfaces=LOOPBACK) as asker:
            ask = partial(asker.get_service_info, lan.SERVICE_TYPE, label(alice), 300)
            assert await trio.to_thread.run_sync(ask) is None
    assert f"others cannot dial {address}; listen at [::]:7001" in caplog.text


# ------------------------------------------------------------------ the repeated search


@pytest.fixture
def frequent_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lan, "CHECK_S", 0.1)
    monkeypatch.setattr(lan, "SEARCH_S", 0.3)


def send_names(sender: Zeroconf, announcements: list[ServiceInfo]) -> None:
    """Send names without addresses, which is all that a cache has after two minutes."""
    response = DNSOutgoing(0x8400)  # an authoritative answer
    for info in announcements:
        response.add_answer_at_time(info.dns_pointer(override_ttl=60), 0)
    sender.send(response)


@pytest.mark.long
@needs_multicast
@real_time
@pytest.mark.parametrize("is_announced", [True, False], ids=["cached", "only named"])
async def test_repeated_search_offers_an_unchanged_address_again(
    is_announced: bool,
    frequent_searches: None,
    caplog: pytest.LogCaptureFixture,
) -> None:
    ours = own_network()
    info = lan.announcement(gb.Keypair.generate().peer_id, lan.network_label(ours), "127.0.0.1:9")
    caplog.set_level("INFO", "gossipbook.lan")
    async with (
        opened(ours, 1, gb.MemoryNetwork()) as alice,
        lan.announce_and_find(alice, ours, interfaces=LOOPBACK),
    ):
        with Zeroconf(interfaces=LOOPBACK) as neighbour:
            if is_announced:
                neighbour.send(neighbour.generate_service_broadcast(info, None))
            else:
                send_names(neighbour, [info])
                neighbour.registry.async_add(info)  # it answers, but announces nothing
            await until(lambda: caplog.text.count("(127.0.0.1:9)") >= 5, "it is found repeatedly")


@pytest.mark.long
@needs_multicast
@real_time
async def test_vanished_peers_delay_neither_discovery_nor_the_stop(
    frequent_searches: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    waiting: list[str] = []
    timed_out: list[str] = []

    class Watched(ServiceInfo):
        async def async_request(self, *arguments: Any) -> bool:
            waiting.append(self.name)
            try:
                if not (is_answered := await super().async_request(*arguments)):
                    timed_out.append(self.name)
                return is_answered
            finally:
                waiting.remove(self.name)

    monkeypatch.setattr(lan, "ServiceInfo", Watched)
    monkeypatch.setattr(lan, "ANSWER_MS", 90_000)
    monkeypatch.setattr(lan, "MAX_REQUESTS", 4)
    network, ours = gb.MemoryNetwork(), own_network()
    vanished = [lan.announcement(keypair(n).peer_id, NETWORK, "127.0.0.1:9") for n in range(1, 7)]
    async with (
        opened(ours, 1, network) as alice,
        opened(ours, 2, network) as bob,
        lan.announce_and_find(alice, ours, interfaces=LOOPBACK),
    ):
        with Zeroconf(interfaces=LOOPBACK) as neighbour:
            send_names(neighbour, vanished)
            await until(lambda: len(waiting) >= 4, "Alice asks for several names at once")
            info = lan.announcement(bob.peer_id, lan.network_label(ours), "127.0.0.1:7002")
            neighbour.send(neighbour.generate_service_broadcast(info, None))
            await until(lambda: alice.peers() == [bob.peer_id], "Alice has found Bob")
            assert len(waiting) <= 4
    assert waiting == timed_out == []


@pytest.mark.trio
async def test_search_is_repeated_only_while_the_peer_is_cut_off(
    autojump_clock: object, reporters: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    network, searches = gb.MemoryNetwork(), list[None]()
    discovery = SimpleNamespace(search_again=lambda: searches.append(None), close=lambda: None)
    monkeypatch.setattr(lan, "_Discovery", lambda *_: discovery)
    async with opened(GENESIS, 1, network) as alice, lan.announce_and_find(alice, GENESIS):
        await trio.sleep(50)
        assert len(searches) == 2
        async with opened(GENESIS, 2, network):
            alice.join("127.0.0.1:7002")
            await trio.sleep(20)
            assert len(searches) == 2


# ------------------------------------------------------------------ changing addresses


@pytest.fixture
def reporters(monkeypatch: pytest.MonkeyPatch) -> list[Callable[[lan.Found], None]]:
    """Replace zeroconf and its threads. Return how each running discovery reports a peer."""
    running: list[Callable[[lan.Found], None]] = []

    def start(peer: object, genesis: object, report: Any, interfaces: object) -> object:
        if not lan.own_interfaces():
            raise OSError("no such device")
        running.append(report)
        return SimpleNamespace(close=running.pop)

    monkeypatch.setattr(lan, "_Discovery", start)
    monkeypatch.setattr(lan, "own_interfaces", lambda: OWN)
    return running


@pytest.mark.trio
async def test_address_announced_during_the_old_link_is_dialled_after_it(
    autojump_clock: object, reporters: list[Any]
) -> None:
    network = gb.MemoryNetwork()
    async with opened(GENESIS, 1, network) as alice, lan.announce_and_find(alice, GENESIS):
        async with gb.open_peer(GENESIS, keypair(2), transport=network.transport("old")) as bob:
            alice.join("old")
            await trio.sleep(1)
            assert alice.peers() == [bob.peer_id]
            reporters[0](lan.Found(bob.peer_id, "new"))
            await trio.sleep(5)
        async with gb.open_peer(GENESIS, keypair(2), transport=network.transport("new")):
            await trio.sleep(5)
            assert [link.address for link in alice.links()] == ["new"]


@pytest.mark.trio
async def test_discovery_resumes_after_a_time_without_interfaces(
    autojump_clock: object,
    reporters: list[Any],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with opened(GENESIS, 1, gb.MemoryNetwork()) as alice:
        async with lan.announce_and_find(alice, GENESIS):
            for interfaces, running_count in ([], 0), (OWN, 1):
                monkeypatch.setattr(lan, "own_interfaces", partial(list, interfaces))
                await trio.sleep(7)
                assert len(reporters) == running_count
        await trio.sleep(7)
        assert not reporters and caplog.text.count("no such device") == 1


@pytest.mark.trio
async def test_block_may_end_in_another_task(autojump_clock: object, reporters: list[Any]) -> None:
    async with opened(GENESIS, 1, gb.MemoryNetwork()) as alice, AsyncExitStack() as stack:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stack.enter_async_context, lan.announce_and_find(alice, GENESIS))
        assert reporters
    assert not reporters


@pytest.mark.trio
async def test_printed_command_has_lan_while_discovery_runs(
    autojump_clock: object, reporters: list[Any], tmp_path: Path
) -> None:
    def command() -> str:
        return (
            describe_invitation(ann, *final_inspection.invite(ann, timedelta(hours=1)))
            .lines[0]
            .text
        )

    async with gb.start_market(tmp_path / "ann", listen="127.0.0.1:0") as ann:
        async with lan.announce_and_find(ann, ann.genesis):
            assert command().endswith("--as NAME --lan")
        assert command().endswith("--as NAME")


# ------------------------------------------------------------------ announcement format


def test_announcement_has_the_peers_id_address_and_network() -> None:
    info = lan.announcement(ALICE, NETWORK, "192.168.1.7:7000")
    assert info.port == 7000
    assert info.parsed_addresses() == ["192.168.1.7"]
    assert info.decoded_properties == {
        "network": GENESIS.network_id.hex()[:32],
        "peer": ALICE.hex(),
        "address": "192.168.1.7:7000",
    }
    assert lan.decode(info, NETWORK, OWN) == (ALICE, "192.168.1.7:7000")


def test_only_addresses_at_which_the_peer_listens_are_announced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    own = ["127.0.0.1/8", "fe80::7/64", "fd00::7/64", "192.168.1.7/24", "::1/128"]
    monkeypatch.setattr(lan, "own_interfaces", lambda: [ip_interface(address) for address in own])

    def announced_at(address: str, interfaces: list[str] | None = None) -> list[str]:
        return lan.announcement(ALICE, NETWORK, address, interfaces).parsed_addresses()

    assert announced_at("0.0.0.0:7000") == ["192.168.1.7"]
    assert announced_at("[::]:7000") == ["192.168.1.7", "fd00::7"]
    assert announced_at("192.168.1.7:7000") == ["192.168.1.7"]
    assert announced_at("[fd00::7]:7000") == ["fd00::7"]
    assert announced_at("0.0.0.0:7000", ["127.0.0.1", "::1"]) == ["127.0.0.1"]
    del own[2:4]
    assert announced_at("[::]:7000") == []


def test_address_in_the_local_subnet_is_preferred() -> None:
    """A container bridge has the same address on every machine, so a peer would dial itself."""
    for addresses in (
        ["10.9.8.7", "172.17.0.1", "192.168.1.9"],
        ["192.168.1.9", "172.17.0.1", "10.9.8.7"],
    ):
        found = lan.decode(service_info(addresses=addresses), NETWORK, OWN)
        assert found is not None and found.address == "192.168.1.9:7000"
    assert lan.decode(service_info(addresses=["2001:db8::5"]), NETWORK, OWN) == (
        ALICE,
        "[2001:db8::5]:7000",
    )


@pytest.mark.parametrize(
    "changed",
    [
        {"network": "00" * 16},
        {"network": None},
        {"peer": "no hex"},
        {"peer": ALICE.hex()[:-2]},
        {"peer": None},
        {"address": "nowhere"},
        {"address": "192.168.1.9:0"},
        {"address": "0.0.0.0:7000"},
        {"address": "x" * 200 + ":7000"},
    ],
    ids=lambda changed: str(changed)[:40],
)
def test_malformed_and_foreign_announcements_are_ignored(changed: dict[str, str | None]) -> None:
    assert lan.decode(service_info(), NETWORK, OWN) == (ALICE, "192.168.1.9:7000")
    assert lan.decode(service_info(**changed), NETWORK, OWN) is None


def service_info(addresses: list[str] | None = None, **changed: str | None) -> ServiceInfo:
    """Return an announcement as any machine on the LAN could send it."""
    properties = {"network": NETWORK, "peer": ALICE.hex()} | changed
    return ServiceInfo(
        lan.SERVICE_TYPE,
        f"somebody.{lan.SERVICE_TYPE}",
        port=7000,
        properties={name: value for name, value in properties.items() if value is not None},
        parsed_addresses=addresses or ["192.168.1.9"],
    )


@pytest.mark.parametrize(
    ("address", "arrived_at", "zones", "expected"),
    [
        ("[fe80::9%far0]:7000", None, {"eth0"}, "[fe80::9%eth0]:7000"),
        ("[fe80::9%eth1]:7000", None, {"eth0", "eth1"}, "[fe80::9%eth1]:7000"),
        ("[fe80::9%far0]:7000", None, {"eth0", "eth1"}, None),
        ("[fe80::9%far0]:7000", None, set(), None),
        ("[fe80::9%eth1]:7000", 99999, {"eth0", "eth1"}, "[fe80::9%99999]:7000"),
        ("192.168.1.9:7000", None, set(), "192.168.1.9:7000"),
    ],
)
def test_announced_link_local_address_is_dialled_in_a_zone_of_this_machine(
    address: str, arrived_at: int | None, zones: set[str], expected: str | None
) -> None:
    """Only multicast over IPv6 gives the index of the receiving interface."""
    info = ServiceInfo(lan.SERVICE_TYPE, f"somebody.{lan.SERVICE_TYPE}", interface_index=arrived_at)
    info.addresses = [ip_interface("fe80::9").ip.packed]
    assert lan.in_own_zone(address, info, zones) == expected
