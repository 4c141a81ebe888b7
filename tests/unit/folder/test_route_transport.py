"""Where a guest listens by default."""

import socket

import pytest
import trio
from support.scenario import GENESIS
from support.trio_peers import keypair

from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.route_transport import RouteTransport
from gossipbook.transport.address import HostPort, parse

pytestmark = pytest.mark.trio


@pytest.fixture
def folder(tmp_path):
    return MemberFolder(tmp_path)


async def address_of(folder, inviter="127.0.0.1"):
    async with RouteTransport(folder, HostPort(inviter, 1)).open(GENESIS, keypair(0)) as endpoint:
        return endpoint.address and parse(endpoint.address.decode())


async def test_port_is_kept_until_it_is_taken(folder):
    first = await address_of(folder)
    assert first.host == "127.0.0.1" and await address_of(folder, "localhost") == first
    with socket.create_server(first):
        second = await address_of(folder)
    assert await address_of(folder) == second != first


async def test_port_is_kept_at_a_new_address(folder):
    first = await address_of(folder)
    folder.guest_address.write_text(f"127.0.0.2:{first.port}")
    assert await address_of(folder) == first


async def test_unusable_file_does_not_stop_a_guest(folder):
    for content in b"", b"\xff":
        folder.guest_address.write_bytes(content)
        assert await address_of(folder)
    folder.guest_address.unlink()
    folder.guest_address.mkdir()
    assert await address_of(folder)


async def test_guest_who_cannot_resolve_the_inviter_uses_the_last_address(folder, monkeypatch):
    resolve = trio.socket.getaddrinfo

    async def only_loopback(host, *arguments, **options):
        if host != "127.0.0.1":
            raise socket.gaierror
        return await resolve(host, *arguments, **options)

    monkeypatch.setattr(trio.socket, "getaddrinfo", only_loopback)
    assert await address_of(folder, "ann.invalid") is None
    assert await address_of(folder) == await address_of(folder, "ann.invalid")
    folder.guest_address.write_text("gone.invalid:7000")
    assert await address_of(folder, "ann.invalid") is None
