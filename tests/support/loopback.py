"""Confines the sockets that a test binds to loopback, whichever address the code asks for."""

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from typing import Any
from weakref import WeakKeyDictionary

import pytest

LOOPBACK = {socket.AF_INET: "127.0.0.1", socket.AF_INET6: "::1"}
WILDCARD = {socket.AF_INET: "0.0.0.0", socket.AF_INET6: "::"}


@contextmanager
def loopback_only() -> Iterator[None]:
    """Patch the ``socket`` module of this process for the duration of the block.

    - A TCP socket that binds a wildcard address is bound to loopback, but reports the wildcard.
    - A UDP socket needs the wildcard to receive multicast, so it is tied to the loopback device.
    - Binding any other address outside loopback fails with EADDRNOTAVAIL.
    - No host name except "localhost" is resolved.
    """
    real_bind, real_getsockname = socket.socket.bind, socket.socket.getsockname
    real_getaddrinfo = socket.getaddrinfo
    wildcards: WeakKeyDictionary[socket.socket, str] = WeakKeyDictionary()

    def bind(sock: socket.socket, address: Any) -> None:
        if sock.family in WILDCARD:
            host, *rest = address
            if host not in ("", WILDCARD[sock.family]):
                _require_loopback(host)
            elif sock.type == socket.SOCK_DGRAM:
                _tie_to_loopback_device(sock)
            else:
                wildcards[sock] = WILDCARD[sock.family]
                address = (LOOPBACK[sock.family], *rest)
        real_bind(sock, address)

    def getsockname(sock: socket.socket) -> Any:
        address = real_getsockname(sock)
        return (wildcards[sock], *address[1:]) if sock in wildcards else address

    def getaddrinfo(
        host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0
    ) -> Any:
        if host not in (None, "localhost", b"localhost"):
            flags |= socket.AI_NUMERICHOST
        return real_getaddrinfo(host, port, family, type, proto, flags)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket.socket, "bind", bind)
        patch.setattr(socket.socket, "getsockname", getsockname)
        patch.setattr(socket, "getaddrinfo", getaddrinfo)
        yield


def _require_loopback(host: str) -> None:
    if host != "localhost" and not ip_address(host).is_loopback:
        raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))


def _tie_to_loopback_device(sock: socket.socket) -> None:
    if not hasattr(socket, "SO_BINDTODEVICE"):
        raise OSError(errno.ENOTSUP, "this system cannot tie a socket to the loopback device")
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
