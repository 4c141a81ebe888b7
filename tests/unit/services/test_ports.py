"""The HTTP services listen at every address of their host, or explain why they cannot."""

import errno
import socket
from typing import Any

import pytest
from support.http_clients import Client, serving
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.services import metrics
from gossipbook.services.ports import listen
from gossipbook.transport.address import HostPort, parse


def has_ipv6_loopback() -> bool:
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return True
    except OSError:
        return False


LOOPBACKS = ["127.0.0.1", "::1"] if has_ipv6_loopback() else ["127.0.0.1"]


ABSENT = "203.0.113.77"


@pytest.fixture(autouse=True)
def absent_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make binding the address ``ABSENT`` fail. This is simulated, since some systems bind any."""
    create_server = socket.create_server

    def refuse_absent(address: tuple[Any, ...], **options: Any) -> socket.socket:
        if address[0] == ABSENT:
            raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")
        return create_server(address, **options)

    monkeypatch.setattr(socket, "create_server", refuse_absent)


def resolve_to(monkeypatch: pytest.MonkeyPatch, *hosts: str) -> None:
    def resolve(_: str, port: int, **options: Any) -> list[Any]:
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, port)) for host in hosts]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


@pytest.mark.long
@pytest.mark.parametrize("host", ["::", ""])
@real_time
async def test_wildcard_serves_ipv4_and_ipv6(host: str) -> None:
    async with serving(host) as (peer, page), metrics.serve(peer, host, 0) as address:
        assert parse(address).host == "::"
        for loopback in LOOPBACKS:
            assert (await Client(page.port, loopback).request("/api/peer")).status == 200
            assert (await Client(parse(address).port, loopback).request("/metrics")).status == 200


def test_duplicate_and_unavailable_addresses_of_a_host_name_are_skipped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    resolve_to(monkeypatch, ABSENT, "127.0.0.1", "127.0.0.1")
    (listener,) = listen("the page", HostPort("name", 0), backlog=1)
    with listener:
        assert listener.getsockname()[0] == "127.0.0.1"


@pytest.mark.skipif("::1" not in LOOPBACKS, reason="needs IPv6")
def test_port_conflict_at_one_address_raises_and_leaves_no_listener() -> None:
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as other:
        port = other.getsockname()[1]
        with pytest.raises(gb.UsageError, match="another program listens there"):
            listen("the page", HostPort("::", port), backlog=1)
        socket.create_server(("127.0.0.1", port)).close()  # raises if a listener is left


@pytest.mark.parametrize(
    ("host", "port", "cause"),
    [
        ("a..b", 80, "the host name cannot be resolved"),
        (ABSENT, 0, "this machine does not have that address"),
        ("127.0.0.1", 70_000, "invalid port"),
        ("127.0.0.1", -1, "invalid port"),
    ],
)
def test_unusable_address_raises_usage_error_with_cause_and_remedy(
    host: str, port: int, cause: str
) -> None:
    with pytest.raises(gb.UsageError, match=f"^metrics at {host}:{port}: {cause}; give "):
        listen("metrics", HostPort(host, port), backlog=1)
