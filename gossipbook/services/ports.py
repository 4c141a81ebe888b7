"""Listening sockets of the HTTP services, and the errors for addresses that cannot be used."""

import errno
import socket
from contextlib import ExitStack

from gossipbook.errors import UsageError
from gossipbook.transport.address import HostPort, explain_zone_error
from gossipbook.util.descriptors import FORK_GUARD, close_on_fork

PORT_TRIES = 10
"""How often to try to find a port that is free at all addresses of the host. Applies only when port
0 is requested.
"""

_ABSENT = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


def listen(service: str, where: HostPort, *, backlog: int) -> list[socket.socket]:
    """Return a listening socket for each address of the host, all with the same port.

    "::" and "" mean all IPv4 and IPv6 addresses. Blocks while a name is resolved. Raises
    UsageError, whose message begins with the name of the ``service``.
    """
    if not 0 <= where.port <= 65_535:
        raise UsageError(f"{service} at {where}: invalid port; give one from 0 to 65535")
    tries_left = 1 if where.port else PORT_TRIES
    while True:
        try:
            return _listen_at_all(where, backlog)
        except (OSError, ValueError) as error:
            tries_left -= 1
            if not tries_left or getattr(error, "errno", None) != errno.EADDRINUSE:
                problem = explain_zone_error(where.host, error) or _explain(error)
                raise UsageError(f"{service} at {where}: {problem}") from None


def bound_address(host: str, listeners: list[socket.socket]) -> HostPort:
    """Return the address to show to the user, with the port that the system has picked."""
    return HostPort(host or "::", listeners[0].getsockname()[1])


def _listen_at_all(where: HostPort, backlog: int) -> list[socket.socket]:
    """Listen at each address of the host, skipping those that this machine lacks: "localhost" may
    resolve to ::1 although IPv6 is disabled.
    """
    host = None if where.is_wildcard and where.host != "0.0.0.0" else where.host
    found = socket.getaddrinfo(host, where.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    listeners: list[socket.socket] = []
    port = where.port
    with ExitStack() as on_failure, FORK_GUARD:
        for family, _, _, _, (address, _, *scope) in dict.fromkeys(found):
            try:
                listener = socket.create_server(
                    (address, port, *scope), family=family, backlog=backlog
                )
            except OSError as error:
                if error.errno not in _ABSENT:
                    raise
                continue
            close_on_fork(on_failure.enter_context(listener))
            listeners.append(listener)
            port = listener.getsockname()[1]
        on_failure.pop_all()
    if not listeners:
        raise OSError(errno.EADDRNOTAVAIL, "no usable address")
    return listeners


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
    return f"{error.strerror or error}; {remedy}"
