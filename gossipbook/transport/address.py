"""Network addresses of the form HOST:PORT, with [brackets] around an IPv6 address.

This module parses addresses, classifies their scope, validates the address that a peer advertises,
and groups remote hosts for rate limiting. It never uses DNS.

An IPv6 link-local address can be dialled only with its *zone*, the interface through which it is
reached: ``[fe80::1%eth0]:7000``. A zone means nothing on another machine, so an address that
arrives from one takes the zone of the connection that brought it.
"""

import re
import socket
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any, NamedTuple

from gossipbook.errors import UsageError
from gossipbook.gossip.framework.interface import LOOPBACK, MAX_ADDRESS_BYTES, PUBLIC

PIN_BYTES = 12
"""The length of the prefix by which an invitation identifies its inviter's key."""

_LEGACY_IPV4 = re.compile(r"(0[xX][0-9a-fA-F]+|[0-9]+)(\.(0[xX][0-9a-fA-F]+|[0-9]+))*")
"""Legacy IPv4 notations that resolvers accept: "127.1", "2130706433", "0x7f.1"."""

_WITH_SECRET = re.compile(rf":\d+/(?![0-9a-f]{{64}})\w{{{PIN_BYTES * 8 // 5 + 1}}}")
"""A port and more than a pin. A slot's order id looks alike, but has a key: ...T10:45/KEY/0/0."""

_TO_JOIN = "run `gossipbook join INVITATION` (join_market), or give only its HOST:PORT"

_NEEDS_ZONE = ip_network("fe80::/10")

_SCOPES = {
    ip_network("10.0.0.0/8"): "private",  # RFC 1918
    ip_network("172.16.0.0/12"): "private",
    ip_network("192.168.0.0/16"): "private",
    ip_network("100.64.0.0/10"): "carrier-grade NAT",  # RFC 6598, which some VPNs use, too
    ip_network("169.254.0.0/16"): "link-local",
    _NEEDS_ZONE: "link-local",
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
        """Whether the host is a wildcard: all local addresses, or all local IPv4 addresses. A peer
        can listen at a wildcard, but cannot be dialled there.
        """
        number = parse_ip(self.host)
        return not self.host or (number is not None and number.is_unspecified)


def parse(text: object, *, port_zero: bool = False) -> HostPort:
    """Parse "HOST:PORT". With ``port_zero``, allow port 0, which means any free port.

    Raises UsageError.
    """
    if not isinstance(text, str):
        raise UsageError(f"invalid address {text!r}; pass a string, such as '203.0.113.5:7000'")
    host, colon, port_text = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        is_valid_host = isinstance(parse_ip(host), IPv6Address)
    else:
        is_valid_host = ":" not in host
    if any(char <= " " or char.isspace() or char in "[]/@" for char in host):
        is_valid_host = False
    is_port = port_text.isascii() and port_text.isdigit() and len(port_text) <= 5
    # Surrogates stand for non-UTF-8 bytes in argv.
    is_unicode = not re.search(r"[\ud800-\udfff]", text)
    fits = is_unicode and len(text.encode()) <= MAX_ADDRESS_BYTES
    if not (colon and is_valid_host and is_port and fits):
        reject_invitation(text)
        raise UsageError(
            f"address {text[:200]!r} is not HOST:PORT; write it like '203.0.113.5:7000', "
            "'example.org:7000' or '[2001:db8::5]:7000'"
        )
    port = int(port_text)
    if not (0 if port_zero else 1) <= port <= 65_535:
        raise UsageError(f"address {text!r}: the port {port} is outside 1 to 65535")
    return HostPort(host, port)


def reject_invitation(text: object, remedy: str = _TO_JOIN) -> None:
    """Raise UsageError for a misplaced invitation, before another error can quote its secret."""
    if isinstance(text, str) and _WITH_SECRET.search(text):
        raise UsageError(f"an invitation does not belong here; {remedy}")


def dial_address_of(claim: bytes, seen_host: str) -> bytes | None:
    """Return the address at which to dial a peer that advertises ``claim`` and connects from
    ``seen_host``.

    If the claim has no host (":7000"), ``seen_host`` is used. ``seen_host`` also replaces a private
    host if the peer connects from the Internet, because the peer's router may forward the port.
    A link-local host takes the zone of ``seen_host``, and is replaced too if there is none. Return
    None if the claim is malformed, or is a loopback address of another machine.
    """
    try:
        parsed = parse(claim.decode())
    except UsageError, UnicodeDecodeError:
        return None
    if parsed.is_wildcard:
        parsed = HostPort(seen_host, parsed.port)
    elif is_loopback(parsed.host) and not is_loopback(seen_host):
        return None
    elif scope_of_host(parsed.host) != PUBLIC == scope_of_host(seen_host):
        parsed = HostPort(seen_host, parsed.port)
    elif not is_loopback(seen_host):
        parsed = HostPort(in_zone(parsed.host, zone_of(seen_host)) or seen_host, parsed.port)
    return str(parsed).encode()


def without_zone(address: bytes) -> bytes:
    """Return "HOST:PORT" as it is sent to another machine."""
    return re.sub(rb"%[^\]]*(?=\])", b"", address)


def localize(address: bytes, scope: str) -> bytes:
    """Return a "HOST:PORT" that another machine has sent over a link of this scope, with our zone
    in place of the sender's. Return b"" if it needs a zone, and the link has none.
    """
    try:
        parsed = parse(address.decode())
    except UsageError, UnicodeDecodeError:
        return address  # dialling it reports the cause
    if ":" not in parsed.host:
        return address
    host = in_zone(parsed.host, zone_of(scope))
    return b"" if host is None else str(HostPort(host, parsed.port)).encode()


@lru_cache(maxsize=4_096)
def scope_of(address: bytes) -> str:
    """Return the scope of "HOST:PORT": the kind of network from which it is reachable. An invalid
    address counts as public.
    """
    try:
        parsed = parse(address.decode())
    except UsageError, UnicodeDecodeError:
        return PUBLIC
    return LOOPBACK if parsed.is_wildcard else scope_of_host(parsed.host)


def scope_of_host(host: str) -> str:
    """Return the kind of network from which a host is reachable, such as loopback or a private
    range. Host names count as public. Each zone is a scope of its own: "link-local%eth0".
    """
    if is_loopback(host):
        return LOOPBACK
    number = parse_ip(host.partition("%")[0])
    if isinstance(number, IPv6Address):
        number = number.ipv4_mapped or number
    if number is None:
        return PUBLIC
    if needs_zone(host) and zone_of(host):
        return f"link-local%{zone_of(host)}"
    return next((scope for network, scope in _SCOPES.items() if number in network), PUBLIC)


def host_of(socket_address: tuple[Any, ...]) -> str:
    """Return the host of a socket address, with its zone. The zone is the interface's name where
    the platform allows it, because the index may differ after a reboot.
    """
    host: str = socket_address[0]
    zone_index = socket_address[3] if len(socket_address) > 3 else 0  # only IPv6 has one
    if not zone_index or not needs_zone(host):
        return host
    try:
        numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
        return parse(f"[{socket.getnameinfo(socket_address, numeric)[0]}]:1").host
    except OSError, UnicodeError, UsageError:  # a name that an address cannot contain
        return f"{host}%{zone_index}"


def needs_zone(host: str) -> bool:
    """Return whether the host is an IPv6 link-local address, with or without its zone."""
    number = parse_ip(host)
    return isinstance(number, IPv6Address) and number in _NEEDS_ZONE


def zone_of(text: str) -> str:
    """Return the zone of a host or a scope; empty if it has none."""
    return text.partition("%")[2]


def in_zone(host: str, zone: str) -> str | None:
    """Return the host with ``zone`` in place of its own, or without any if it needs none. Return
    None if it needs one, and ``zone`` is empty.
    """
    bare = host.partition("%")[0] if ":" in host else host
    if not needs_zone(bare):
        return bare
    return f"{bare}%{zone}" if zone else None


def explain_zone_error(host: str, error: Exception) -> str | None:
    """Return the cause and the remedy if the host's zone made listening or dialling fail."""
    if not needs_zone(host):
        return None
    remedy = f"name an interface of this machine, as in [{in_zone(host, 'eth0')}]"
    if not zone_of(host):
        return f"a link-local address needs a zone; {remedy}"
    if isinstance(error, socket.gaierror):
        return f"the zone {zone_of(host)!r} is unknown; {remedy}"
    return None


def source_of(host: str) -> str:
    """Return the key under which a host is rate-limited: its IPv4 address, or the /64 prefix of its
    IPv6 address. A single user typically controls a whole /64.
    """
    address = parse_ip(host.partition("%")[0])
    if not isinstance(address, IPv6Address):
        return host
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(IPv6Address(int(address) >> 64 << 64)) + "/64"


def parse_ip(host: str) -> IPv4Address | IPv6Address | None:
    """Return the host as an IP address, or None if it is a name."""
    try:
        return ip_address(host)
    except ValueError:
        return None


def is_loopback(host: str) -> bool:
    """Return whether the host is a loopback address, or may be one.

    Hosts in a legacy IPv4 notation, such as ``127.1``, are not parsed and all count as loopback.
    """
    host = host.rstrip(".")
    address = parse_ip(host.partition("%")[0])
    if address is None:
        return host.lower() == "localhost" or _LEGACY_IPV4.fullmatch(host) is not None
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped.is_loopback
    return address.is_loopback


def is_private(scope: str) -> bool:
    """Return whether addresses of this scope work only on their network, and may change."""
    return scope not in (PUBLIC, LOOPBACK)
