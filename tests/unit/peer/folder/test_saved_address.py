"""The address that a member's folder remembers."""

import socket
import sys

import pytest
from support.scenario import GENESIS
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.peer.folder import saved_address
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.saved_address import Default, choose_transport, save_address
from gossipbook.transport.address import HostPort, parse


def choose_address(folder, **given):
    transport = choose_transport(folder, default=Default.ALL_ADDRESSES, **given)
    return str(transport.listen), transport.advertise and str(transport.advertise)


@pytest.mark.parametrize(
    ("listen", "advertise", "expected"),
    [
        (None, None, ("[::1]:7", "ann.example:8")),
        (None, "new.example:9", ("[::1]:7", "new.example:9")),
        ("127.0.0.1:9", None, ("127.0.0.1:9", None)),
    ],
)
def test_last_addresses_are_the_default(tmp_path, listen, advertise, expected):
    folder = MemberFolder(tmp_path)
    save_address(folder, gb.TlsTransport("[::1]:7", advertise="ann.example:8"), "ann.example:8")
    assert choose_address(folder, listen=listen, advertise=advertise) == expected


async def address_taken_by(transport):
    async with transport.open(GENESIS, keypair(0)) as endpoint:
        return parse(endpoint.address.decode())


@pytest.mark.trio
async def test_port_0_is_any_port_if_the_last_one_is_taken_just_before_the_peer_listens(tmp_path):
    folder = MemberFolder(tmp_path)
    with socket.socket() as other:  # with this option, it reserves the port until it listens
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
        other.bind(("127.0.0.1", 0))
        last = HostPort(*other.getsockname())
        folder.address.write_text(str(last))
        transport = choose_transport(
            folder, listen="127.0.0.1:0", advertise=None, default=Default.ALL_ADDRESSES
        )
        other.listen()
        assert (await address_taken_by(transport)).port != last.port


@pytest.mark.trio
@pytest.mark.skipif(sys.platform != "linux", reason="binds two sockets to one address")
async def test_markets_that_start_together_take_different_default_ports(tmp_path, monkeypatch):
    def default_transport(name):
        folder = MemberFolder(tmp_path / name)
        return choose_transport(folder, listen=None, advertise=None, default=Default.ALL_ADDRESSES)

    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
        reserved.bind(("127.0.0.1", 0))
        first = HostPort(*reserved.getsockname())
        monkeypatch.setattr(saved_address, "DEFAULTS", [first, HostPort("127.0.0.1", 0)])
        anns, bobs = default_transport("ann"), default_transport("bob")
        async with anns.open(GENESIS, keypair(1)):
            assert anns.listen == first != await address_taken_by(bobs)
            saved_address.DEFAULTS.pop()
            with pytest.raises(gb.UsageError, match=f"cannot listen at {first}: another program"):
                await address_taken_by(default_transport("cat"))


def test_port_of_release_0_5_is_kept_but_a_corrupt_address_opens_none(tmp_path):
    folder = MemberFolder(tmp_path)
    folder.port.write_text("7003\n")
    assert choose_address(folder, listen=None, advertise=None) == ("0.0.0.0:7003", None)
    folder.address.write_bytes(b"\xff")
    with pytest.raises(gb.UsageError, match="give --listen"):
        choose_address(folder, listen=None, advertise=None)


def test_member_that_never_listened_opens_no_port_unless_that_is_the_default(tmp_path):
    transport = choose_transport(
        MemberFolder(tmp_path), listen=None, advertise=None, default=Default.NOWHERE
    )
    assert type(transport) is gb.TlsTransport and transport.listen is None
