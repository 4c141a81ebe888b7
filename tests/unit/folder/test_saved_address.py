"""The address that a member's folder remembers."""

import socket

import pytest

import gossipbook as gb
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.saved_address import Default, choose_transport, save_address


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


def test_port_0_stays_if_the_last_port_is_taken(tmp_path):
    folder = MemberFolder(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as other:
        folder.address.write_text(f"127.0.0.1:{other.getsockname()[1]}")
        assert choose_address(folder, listen="127.0.0.1:0", advertise=None) == ("127.0.0.1:0", None)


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
