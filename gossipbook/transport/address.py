"""Addresses as people write them: HOST:PORT, with [brackets] around an IPv6 address.

Also: the scope to which an address is confined, whether to believe the address that a peer claims
for itself, and the source that a connection counts for. No name server is asked.
"""

from __future__ import annotations

import re
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import NamedTuple

from gossipbook.errors import UsageError
from gossipbook.gossip.interface import LOOPBACK, MAX_ADDRESS_BYTES, PUBLIC

_ODD_ADDRESS = re.compile(r"(0[xX][0-9a-fA-F]+|[0-9]+)(\.(0[xX][0-9a-fA-F]+|[0-9]+))*")
"""Text that resolvers read as an address in an old or odd form: "127.1", "2130706433", "0x7f.1"."""

_SCOPES = {
    ip_network("10.0.0.0/8"): "private",  # RFC 1918
    ip_network("172.16.0.0/12"): "private",
    ip_network("192.168.0.0/16"): "private",
    ip_network("100.64.0.0/10"): "carrier-grade NAT",  # RFC 6598, which some VPNs use, too
    ip_network("169.254.0.0/16"): "link-local",
    ip_network("fe80::/10"): "link-local",
    ip_network("fc00::/7"): "unique local",  # RFC 4193
}


class HostPort(NamedTuple):
    """An address to listen at or to dial. ``host`` is a name or an address without brackets."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Whether it means all addresses of this machine, or all IPv4 ones: a peer can listen
        there, but not be dialled."""
        number = number_in(self.host)
        return not self.host or (number is not None and number.is_unspecified)


def parse(text: object, *, port_zero: bool = False) -> HostPort:
    """The address in a text. ``port_zero``: allow port 0, which means any free port.

    Raises UsageError.
    """
    if not isinstance(text, str):
        raise UsageError(f"address {text!r}; give text, such as '203.0.113.5:7000'")
    host, colon, port_text = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        is_sound = isinstance(number_in(host), IPv6Address)
    else:
        is_sound = ":" not in host and not any(
            ord(char) < 33 or char.isspace() or char in "[]/@" for char in host
        )
    is_port = port_text.isascii() and port_text.isdigit() and len(port_text) <= 5
    is_unicode = not re.search(r"[\ud800-\udfff]", text)  # as bytes of argv that are not UTF-8
    fits = is_unicode and len(text.encode()) <= MAX_ADDRESS_BYTES
    if not (colon and is_sound and is_port and fits):
        raise UsageError(
            f"address {text[:200]!r} is not HOST:PORT; write it like '203.0.113.5:7000', "
            "'example.org:7000' or '[2001:db8::5]:7000'"
        )
    port = int(port_text)
    if not (0 if port_zero else 1) <= port <= 65_535:
        raise UsageError(f"address {text!r}: the port {port} is not one of 1 to 65535")
    return HostPort(host, port)


def believed(claim: bytes, seen_host: str) -> bytes | None:
    """The address at which to dial a peer that claims ``claim`` and connects from ``seen_host``.

    A claim without a host (":7000") means ``seen_host``, and so does a private host of a peer that
    connects from the Internet: its router may forward the port. The result is None if the claim is
    no address, or a loopback address and the peer is on another machine.
    """
    try:
        named = parse(claim.decode())
    except (UsageError, UnicodeDecodeError):
        return None
    if named.is_wildcard:
        named = HostPort(seen_host, named.port)
    elif is_loopback(named.host) and not is_loopback(seen_host):
        return None
    elif scope_of_host(named.host) != PUBLIC == scope_of_host(seen_host):
        named = HostPort(seen_host, named.port)
    return str(named).encode()


@lru_cache(maxsize=4_096)
def scope_of(address: bytes) -> str:
    """Return the scope of "HOST:PORT". An invalid address cannot be dialled anywhere."""
    try:
        named = parse(address.decode())
    except (UsageError, UnicodeDecodeError):
        return PUBLIC
    return LOOPBACK if named.is_wildcard else scope_of_host(named.host)


def scope_of_host(host: str) -> str:
    """Return the kind of network to which a host is confined. Names count as public."""
    if is_loopback(host):
        return LOOPBACK
    number = number_in(host.partition("%")[0])
    if isinstance(number, IPv6Address):
        number = number.ipv4_mapped or number
    if number is None:
        return PUBLIC
    return next((scope for network, scope in _SCOPES.items() if number in network), PUBLIC)


def source_of(host: str) -> str:
    """The source that a connection counts for: its IPv4 address, or the first 64 bits of its IPv6
    address, since one user can choose the other 64."""
    address = number_in(host.partition("%")[0])
    if not isinstance(address, IPv6Address):
        return host
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(IPv6Address(int(address) >> 64 << 64)) + "/64"


def number_in(host: str) -> IPv4Address | IPv6Address | None:
    """The host as an IP address; None if it is a name."""
    try:
        return ip_address(host)
    except ValueError:
        return None


def is_loopback(host: str) -> bool:
    """Whether the host means this machine only, also in the odd forms that resolvers read."""
    host = host.rstrip(".")
    address = number_in(host.partition("%")[0])
    if address is None:
        return host.lower() == "localhost" or _ODD_ADDRESS.fullmatch(host) is not None
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped.is_loopback
    return address.is_loopback
