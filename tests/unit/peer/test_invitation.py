"""Invitations as people copy, type and paste them."""

import shlex

import pytest

import gossipbook as gb
from gossipbook.peer.final.invitation import Invitation
from gossipbook.peer.peer import parse_addresses
from gossipbook.transport.address import HostPort

CODE = "aaaqeayeaudaocajbifqydiob4ibceqt"  # base32 of the bytes 0 to 19
INVITATION = Invitation(HostPort("ann.example.org", 7000), bytes(range(12)), bytes(range(12, 20)))


def test_text_is_the_address_and_base32_of_pin_and_secret():
    assert INVITATION.text() == f"ann.example.org:7000/{CODE}"
    assert "secret" not in repr(INVITATION)


@pytest.mark.parametrize("code", [CODE, CODE.upper(), f"{CODE}\r\n", CODE.replace("o", "0")])
def test_copy_from_a_blackboard_or_a_mail_is_read(code):
    assert Invitation.parse(f" ann.example.org:7000/{code}") == INVITATION


@pytest.mark.parametrize(
    "text",
    [
        CODE,
        f"host:7000/{CODE[:-1]}",
        f"{CODE} host:7000/{CODE}",
        f"please use host:7000/{CODE}",
        f"host:7000/{CODE[:-1]}9",
        f"host:7000/{CODE[:-1]}é",
        f"host:7000/{CODE[:-1]}=",
        f"host/{CODE}",
        f"host:7000/{CODE}/{CODE}",
    ],
)
def test_damaged_invitation_is_refused_without_repeating_its_code(text):
    with pytest.raises(gb.UsageError) as refused:
        Invitation.parse(text)
    assert CODE[-12:-1] not in str(refused.value)


@pytest.mark.parametrize(
    "form",
    [
        "{address}/{head}{tail}.",
        "<http://{address}/{head}{tail}/>",
        "(“{address}/{head}{tail}”),",
        "> {address}/{head}\r\n> {tail}",
        "\ufeff{address}\u200b/{head}\xad{tail}\xa0",
        "{address}/{head} {tail}",
        'invite   gossipbook join "{address}/{head}{tail}" --as NAME',
    ],
)
def test_stray_characters_are_ignored(form):
    text = form.format(address=INVITATION.address, head=CODE[:9], tail=CODE[9:])
    assert Invitation.parse(text) == INVITATION


@pytest.mark.parametrize(
    "use",
    [
        gb.TlsTransport,
        lambda text: gb.TlsTransport("127.0.0.1:0", advertise=text),
        lambda text: parse_addresses(gb.TlsTransport(), [text]),
        lambda text: parse_addresses(gb.TlsTransport(), text),
        lambda text: parse_addresses(None, [text]),
    ],
)
def test_invitation_in_place_of_an_address_is_not_quoted(use):
    with pytest.raises(gb.UsageError, match="does not belong here") as refused:
        use(INVITATION.text())
    assert CODE[-12:] not in str(refused.value)


def test_address_of_another_transport_may_resemble_an_invitation():
    address = f"relay:443/{CODE}"
    assert parse_addresses(gb.MemoryNetwork().transport(), [address]) == [address.encode()]


def test_command_quotes_an_ipv6_address_for_the_shell():
    invitation = Invitation(HostPort("2001:db8::5", 7000), INVITATION.pin, INVITATION.secret)
    command = invitation.command("fay")
    assert command == f'gossipbook join "[2001:db8::5]:7000/{CODE}" --as fay'
    assert Invitation.parse(shlex.split(command)[2]) == invitation
