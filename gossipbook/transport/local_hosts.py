"""This machine's own addresses: whether it has one, and which one leads to another machine.

These functions send nothing and never use DNS, so they do not block.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING

from gossipbook.transport.address import host_of

if TYPE_CHECKING:  # a peer without sockets need not load that module
    from gossipbook.transport.tcp import Resolved

_ELSEWHERE = "192.0.2.1"  # reserved for documentation, so it has no route of its own


def is_lost(host: str) -> bool:
    """Return whether this machine lacks an IP address. Another failure, such as a lack of file
    descriptors, does not count.
    """
    try:
        family, _, _, _, address = resolve_number(host, 0)[0]
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(address)
    except socket.gaierror, UnicodeError:  # as when the interface of its zone is gone
        return True
    except OSError as error:
        return error.errno in (errno.EADDRNOTAVAIL, errno.ENODEV)
    return False


def host_towards(remote: Sequence[Resolved]) -> str | None:
    """Return our address on the route to a host, if any. IPv4 comes first, as in `start`."""
    for family, _, _, _, address in sorted(remote):
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect(address)  # only looks up the route
            host = host_of(probe.getsockname())
            if not ip_address(host).is_unspecified:  # a route can outlast the last address
                return host
    return None


def lan_host() -> str | None:
    """Return the IPv4 address of the interface with the default route, or else of any other, with
    loopback last. Return None if there is no such route, and the interfaces cannot be listed.
    """
    if host := host_towards(resolve_number(_ELSEWHERE, 9)):
        return host
    try:
        import ifaddr  # optional: only a LAN without a router needs it

        hosts = [ip.ip for adapter in ifaddr.get_adapters() for ip in adapter.ips]
    except ImportError, OSError:
        return None
    addresses = [ip_address(host) for host in hosts if isinstance(host, str)]
    ranked = sorted(addresses, key=lambda address: (address.is_loopback, address.is_link_local))
    return str(ranked[0]) if ranked else "127.0.0.1"


def resolve_number(host: str, port: int) -> Sequence[Resolved]:
    """Return the socket address of an IP address. Raises OSError and UnicodeError."""
    return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
