"""Dialling and listening behave alike on every platform. Other platforms have stand-ins here."""

import errno
import os
import signal
import socket
import sys
from contextlib import ExitStack

import pytest
import trio
from support.loopback import loopback_only
from support.scenario import GENESIS
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.transport import tcp
from gossipbook.transport.address import HostPort, parse

ABSENT = "203.0.113.77"


def found(*addresses):
    return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address) for address in addresses]


def resolve_to(*addresses):
    class Resolver:
        async def getaddrinfo(self, *_):
            return found(*addresses)

    trio.socket.set_custom_hostname_resolver(Resolver())


def fail_to_connect(monkeypatch, number):
    def connect(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(socket.socket, "connect", connect)


@pytest.fixture
def listening():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()


@pytest.fixture
def refusing():
    """Reserve a port with a connection. macOS does not answer a dial of one that is only bound."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        client.bind(("127.0.0.1", 0))
        client.connect(server.getsockname())
        yield client.getsockname()


# ---------------------------------------------------------------- dialling


@pytest.mark.trio
async def test_refused_address_is_followed_by_the_next_at_once(mock_clock, refusing, listening):
    resolve_to(refusing, listening)
    async with await tcp.connect(HostPort("name.invalid", 1)) as stream:
        assert stream.socket.getpeername() == listening


@pytest.mark.trio
async def test_silent_address_delays_the_next_and_is_closed(autojump_clock, monkeypatch):
    sockets = []

    async def connect(dialling, address):
        sockets.append(dialling)
        await trio.sleep(60 if address[1] == 1 else 0)

    with trio.socket.socket() as sample:
        monkeypatch.setattr(type(sample), "connect", connect)
    resolve_to(("127.0.0.1", 1), ("127.0.0.1", 2))
    async with await tcp.connect(HostPort("name.invalid", 1)) as stream:
        assert trio.current_time() == 0.25
        assert sockets[0].fileno() == -1 and stream.socket is sockets[1]
    with trio.move_on_after(0.1):
        await tcp.connect(HostPort("name.invalid", 1))
    assert sockets[2].fileno() == -1


def test_address_families_alternate():
    targets = [(socket.AF_INET6, "a"), (socket.AF_INET6, "b"), (socket.AF_INET, "c")]
    assert [name for _, name in tcp._alternating_families(targets)] == ["a", "c", "b"]


@pytest.mark.trio
async def test_name_without_addresses_is_unreachable():
    resolve_to()
    with pytest.raises(gb.Unreachable, match="the name has no address"):
        await tcp.connect(HostPort("name.invalid", 1))


def test_ctrl_c_during_a_dial_is_raised_in_the_main_task(monkeypatch, refusing):
    seen = []

    def connect(*_):
        signal.raise_signal(signal.SIGINT)
        seen.append("the dial goes on")
        raise ConnectionRefusedError

    @trio.lowlevel.enable_ki_protection
    async def dial():
        with pytest.raises(gb.Unreachable):
            await tcp.connect(HostPort(*refusing))

    async def main():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(dial)
            with pytest.raises(KeyboardInterrupt):
                await trio.sleep_forever()

    monkeypatch.setattr(socket.socket, "connect", connect)
    trio.run(main)
    assert seen == ["the dial goes on"]


@pytest.mark.trio
@pytest.mark.parametrize(
    ("platform", "number", "is_named"),
    [
        ("darwin", errno.EHOSTUNREACH, True),
        ("darwin", errno.ECONNREFUSED, False),
        ("linux", errno.EHOSTUNREACH, False),
    ],
)
async def test_no_route_on_a_mac_names_the_permission(platform, number, is_named, refusing):
    with pytest.MonkeyPatch.context() as patch:
        fail_to_connect(patch, number)
        patch.setattr(sys, "platform", platform)
        with pytest.raises(gb.Unreachable, match=os.strerror(number)) as raised:
            await tcp.connect(HostPort(*refusing))
    assert ("Local Network permission" in str(raised.value)) == is_named


# ---------------------------------------------------------------- listening


@pytest.mark.trio
async def test_peer_skips_an_absent_address_of_its_host():
    resolve_to((ABSENT, 0), ("127.0.0.1", 0))
    with loopback_only():
        async with gb.TlsTransport("localhost:0").open(GENESIS, keypair(1)) as endpoint:
            port = parse(endpoint.address.decode()).port
            await (await tcp.connect(HostPort("127.0.0.1", port))).aclose()


@pytest.fixture
def shared_ports(monkeypatch):
    """As on macOS, the wildcard and the loopback address do not conflict."""
    if sys.platform != "linux":
        pytest.skip("needs a second loopback address")
    bind = socket.socket.bind

    def bind_apart(sock, address):
        bind(sock, ("127.0.0.2", address[1]) if address[0] == "0.0.0.0" else address)

    monkeypatch.setattr(socket.socket, "bind", bind_apart)


def test_wildcard_does_not_share_a_port_that_is_taken_at_loopback(shared_ports, listening):
    port = listening[1]
    with pytest.raises(OSError, match=os.strerror(errno.EADDRINUSE)):
        tcp.listen_at(found(("0.0.0.0", port)), port, backlog=1)


def test_wildcard_keeps_others_from_its_port_at_loopback(shared_ports):
    with ExitStack() as stack:
        for listener in tcp.listen_at(found(("0.0.0.0", 0)), 0, backlog=1):
            port = stack.enter_context(listener).getsockname()[1]
        with pytest.raises(OSError, match=os.strerror(errno.EADDRINUSE)):
            stack.enter_context(socket.create_server(("127.0.0.1", port)))
