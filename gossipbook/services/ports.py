"""Listening sockets of the HTTP services, and the errors for addresses that cannot be used."""

import errno
import socket

from gossipbook.errors import UsageError
from gossipbook.transport.address import HostPort, explain_zone_error
from gossipbook.transport.tcp import explain_file_limit, listen_at, listening_host


def listen(service: str, where: HostPort, *, backlog: int) -> list[socket.socket]:
    """Return a listening socket for each address of the host, all with the same port.

    "::" and "" mean all IPv4 and IPv6 addresses. Blocks while a name is resolved. Raises
    UsageError, whose message begins with the name of the ``service``.
    """
    if not 0 <= where.port <= 65_535:
        raise UsageError(f"{service} at {where}: invalid port; give one from 0 to 65535")
    try:
        host = listening_host(where)
        found = socket.getaddrinfo(
            host, where.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        return listen_at(found, where.port, backlog=backlog)
    except (OSError, ValueError) as error:
        problem = explain_zone_error(where.host, error) or _explain(error)
        raise UsageError(f"{service} at {where}: {problem}") from None


def bound_address(host: str, listeners: list[socket.socket]) -> HostPort:
    """Return the address to show to the user, with the port that the system has picked."""
    return HostPort(host or "::", listeners[0].getsockname()[1])


def _explain(error: OSError | ValueError) -> str:
    """Return why listening failed, with a remedy, in the same words on every platform."""
    remedy = "give a host of this machine, such as 127.0.0.1"
    if isinstance(error, socket.gaierror | ValueError):
        return f"the host name cannot be resolved; {remedy}"
    if error.errno == errno.EADDRINUSE:
        return "another program listens there; end it, or choose another port (0 picks a free one)"
    if error.errno == errno.EADDRNOTAVAIL:
        return f"this machine does not have that address; {remedy}"
    if error.errno == errno.EACCES:
        return "this user may not listen at that port; choose one above 1023"
    return explain_file_limit(error) or f"{error.strerror or error}; {remedy}"
