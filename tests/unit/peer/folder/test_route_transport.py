"""Where a guest listens by default."""

import socket
import sys

import pytest
from support.scenario import GENESIS
from support.trio_peers import keypair

from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.saved_address import Default, choose_transport, save_address
from gossipbook.transport.address import HostPort, parse

pytestmark = pytest.mark.trio


@pytest.fixture
def folder(tmp_path):
    return MemberFolder(tmp_path)


async def address_of(folder, inviter="127.0.0.1", *, has_hosted=False):
    transport = choose_transport(
        folder,
        listen=None,
        advertise=None,
        default=Default.ROUTE,
        towards=HostPort(inviter, 1),
        has_hosted=has_hosted,
    )
    async with transport.open(GENESIS, keypair(0)) as endpoint:
        address = endpoint.address and endpoint.address.decode()
        save_address(folder, transport, address)
        return address and parse(address)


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


@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
async def test_sole_witness_keeps_his_host_as_long_as_it_exists(folder):
    first = await address_of(folder)
    folder.guest_address.write_text(f"127.0.0.2:{first.port}")
    assert await address_of(folder, has_hosted=True) == ("127.0.0.2", first.port)
    folder.guest_address.write_text(f"[fe80::1%gone]:{first.port}")
    assert await address_of(folder, has_hosted=True) == first


async def test_default_address_supersedes_one_that_was_chosen_earlier(folder):
    folder.address.write_text("127.0.0.2:9")
    assert await address_of(folder) == await address_of(folder, has_hosted=True)


async def test_unusable_file_does_not_stop_a_guest(folder):
    for content in b"", b"\xff":
        folder.guest_address.write_bytes(content)
        assert await address_of(folder)
    folder.guest_address.unlink()
    folder.guest_address.mkdir()
    assert await address_of(folder)


async def test_guest_who_cannot_resolve_the_inviter_uses_the_last_address(folder, monkeypatch):
    resolve = socket.getaddrinfo

    def only_loopback(host, *arguments, **options):
        if host not in ("127.0.0.1", b"127.0.0.1"):
            raise socket.gaierror
        return resolve(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
    assert await address_of(folder, "ann.invalid") is None
    assert await address_of(folder) == await address_of(folder, "ann.invalid")
    folder.guest_address.write_text("gone.invalid:7000")
    assert await address_of(folder, "ann.invalid") is None
