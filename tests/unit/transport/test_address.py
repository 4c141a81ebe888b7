"""Addresses: parsing, wildcards, advertised addresses and rate-limiting keys."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.transport.address import (
    MAX_ADDRESS_BYTES,
    HostPort,
    dial_address_of,
    parse,
    source_of,
)


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("203.0.113.5:7000", "203.0.113.5", 7000),
        ("example.org:1", "example.org", 1),
        ("[2001:db8::5]:65535", "2001:db8::5", 65535),
        ("[::]:7000", "::", 7000),
        (":7000", "", 7000),
        ("a_b-c.local:7", "a_b-c.local", 7),
    ],
)
def test_address_round_trips_through_parse(text: str, host: str, port: int) -> None:
    assert parse(text) == HostPort(host, port)
    assert str(parse(text)) == text


MALFORMED = {
    "no port": ["", "7000", "host", "host:", "[2001:db8::5]", "[2001:db8::5]7000"],
    "no number": ["host:port", "host:-1", "host:+1", "host: 1", "host:1 ", "host:\u0661"],
    "no such port": ["host:000001", "host:65536", "host:0"],
    "wrong brackets": ["2001:db8::5:7000", "[host]:7000", "[127.0.0.1]:7000", "[]:7000"],
    "no host": ["a b:7000", "a\n:7000", "http://host:7000", "me@host:7000"],
    "too long": ["x" * (MAX_ADDRESS_BYTES - 4) + ":7000"],
}


@pytest.mark.parametrize("text", [text for texts in MALFORMED.values() for text in texts])
def test_malformed_address_error_shows_expected_form(text: str) -> None:
    with pytest.raises(gb.UsageError) as refusal:
        parse(text)
    assert repr(text)[:100] in str(refusal.value)
    assert "HOST:PORT" in str(refusal.value) or "1 to 65535" in str(refusal.value)


@pytest.mark.parametrize("value", [7000, None, b"host:7000", ("host", 7000)])
def test_parse_rejects_non_string(value: object) -> None:
    with pytest.raises(gb.UsageError, match="pass a string"):
        parse(value)


def test_parse_accepts_longest_address() -> None:
    host = "x" * (MAX_ADDRESS_BYTES - 5)
    assert parse(host + ":7000").host == host


def test_port_zero_is_accepted_on_request() -> None:
    assert parse("host:0", port_zero=True) == HostPort("host", 0)


def test_is_wildcard_matches_only_unspecified_hosts() -> None:
    assert all(parse(text).is_wildcard for text in (":1", "0.0.0.0:1", "[::]:1", "[0::0]:1"))
    assert not any(parse(text).is_wildcard for text in ("127.0.0.1:1", "[::1]:1", "a:1"))


# ==================================================================== claims


@pytest.mark.parametrize(
    ("claim", "seen", "expected"),
    [
        (b":7000", "203.0.113.5", b"203.0.113.5:7000"),
        (b":7000", "2001:db8::5", b"[2001:db8::5]:7000"),
        (b"0.0.0.0:7000", "203.0.113.5", b"203.0.113.5:7000"),
        (b"[::]:7000", "203.0.113.5", b"203.0.113.5:7000"),
        (b"example.org:7000", "203.0.113.5", b"example.org:7000"),
        (b"198.51.100.7:7000", "203.0.113.5", b"198.51.100.7:7000"),
        (b"127.0.0.1:7000", "127.0.0.1", b"127.0.0.1:7000"),
        (b"localhost:7000", "::1", b"localhost:7000"),
        (b"127.0.0.1:7000", "203.0.113.5", None),
        (b"127.8.8.8:7000", "203.0.113.5", None),
        (b"localhost:7000", "203.0.113.5", None),
        (b"[::1]:7000", "2001:db8::5", None),
        (b"LOCALHOST:7000", "203.0.113.5", None),
        (b"[::ffff:127.0.0.1]:7000", "203.0.113.5", None),
        (b"127.1:7000", "203.0.113.5", None),  # this and the next three are legacy IPv4 notations
        (b"2130706433:7000", "203.0.113.5", None),
        (b"0x7f.1:7000", "203.0.113.5", None),
        (b"0:7000", "203.0.113.5", None),
        (b":7000", "fe80::5%eth0", b"[fe80::5%eth0]:7000"),
        (b"[fe80::6]:7000", "fe80::5%eth0", b"[fe80::6%eth0]:7000"),
        (b"[fe80::6%wlan0]:7000", "fe80::5%eth0", b"[fe80::6%eth0]:7000"),
        (b"[fe80::6%wlan0]:7000", "192.168.1.5", b"192.168.1.5:7000"),
        (b"[fe80::6%wlan0]:7000", "2001:db8::5", b"[2001:db8::5]:7000"),
        (b"[fe80::6%wlan0]:7000", "::1", b"[fe80::6%wlan0]:7000"),
        (b"[2001:db8::6%wlan0]:7000", "fe80::5%eth0", b"[2001:db8::6]:7000"),
        (b"[fe80::6%\x1b[2J]:7000", "::1", None),
        (b"nonsense", "203.0.113.5", None),
        (b"host:0", "203.0.113.5", None),
        (b"\xff\xfe:7000", "203.0.113.5", None),
        (b"", "203.0.113.5", None),
    ],
)
def test_dial_address_depends_on_advertised_address_and_observed_host(
    claim: bytes, seen: str, expected: bytes | None
) -> None:
    assert dial_address_of(claim, seen) == expected


@given(st.binary(max_size=MAX_ADDRESS_BYTES))
def test_arbitrary_claim_never_yields_wildcard_address(claim: bytes) -> None:
    answer = dial_address_of(claim, "203.0.113.5")
    if answer is not None:
        assert not parse(answer.decode()).is_wildcard


# ==================================================================== sources


@pytest.mark.parametrize(
    ("host", "source"),
    [
        ("203.0.113.5", "203.0.113.5"),
        ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"),
        ("2001:db8:1:2::", "2001:db8:1:2::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("::ffff:203.0.113.5", "203.0.113.5"),
        ("a disconnected host", "a disconnected host"),
    ],
)
def test_rate_limit_key_is_ipv4_address_or_ipv6_prefix(host: str, source: str) -> None:
    assert source_of(host) == source
