"""TCP sockets: resolves host names, connects, and listens, in the same way on every platform.

``trio.open_tcp_stream`` is not used, because Ctrl-C can strike in its tasks, which would end the
peer before the program's clean-up. ``trio.open_tcp_listeners`` fails if any address is absent.
"""

import errno
import os
import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, TypeAlias

import trio

from gossipbook.errors import Unreachable
from gossipbook.transport.address import HostPort, explain_zone_error
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.descriptors import FORK_GUARD, close_on_fork
from gossipbook.util.threads import in_thread

Resolved: TypeAlias = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
"""One result of ``socket.getaddrinfo``: family, kind, protocol, canonical name and address."""

NEXT_ADDRESS_S = 0.25
"""How long a connection attempt runs alone, before the host's next address is tried as well. This
is the delay that RFC 8305 (Happy Eyeballs) recommends.
"""

PORT_TRIES = 20
"""For port 0, the number of attempts to find a port that is free at every address of the host."""

_ABSENT = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
_LOOPBACK_OF_WILDCARD = {"0.0.0.0": "127.0.0.1", "::": "::1"}


async def resolve(host: str | None, port: int, *, flags: int = 0) -> Sequence[Resolved]:
    """Return the TCP addresses of a host. Under virtual time, which would outrun a thread, the
    lookup blocks. Raises OSError and UnicodeError.
    """
    is_international = host is not None and not host.isascii()  # only trio knows IDNA 2008
    if _has_custom_resolver() or (is_international and not is_virtual_time()):
        return await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    # Trio's own lookup would queue behind the program's threads.
    look_up = partial(socket.getaddrinfo, host and host.encode(), port, type=socket.SOCK_STREAM)
    try:
        found = look_up(flags=flags | socket.AI_NUMERICHOST)
    except socket.gaierror:
        return await in_thread(partial(look_up, flags=flags), abandon_on_cancel=True)
    await trio.lowlevel.checkpoint()
    return found


def explain_file_limit(error: Exception) -> str | None:
    """Return the cause and the remedy if this process has run out of file descriptors."""
    if getattr(error, "errno", None) == errno.EMFILE:
        return "too many files are open; raise the limit (ulimit -n)"
    return None


def _has_custom_resolver() -> bool:
    resolver = trio.socket.set_custom_hostname_resolver(None)  # trio has no getter
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


# ---------------------------------------------------------------- dialling


async def connect(where: HostPort) -> trio.SocketStream:
    """Open a connection to the first address of the host that answers. Raises Unreachable."""
    errors: list[OSError] = []
    try:
        connected = await _race(await resolve(*where), errors)
    except (OSError, UnicodeError) as error:
        raise _unreachable(where, [error]) from error
    if connected is None:
        errors = errors or [OSError("the name has no address")]
        raise _unreachable(where, errors) from errors[0]
    return trio.SocketStream(connected)


async def _race(found: Sequence[Resolved], errors: list[OSError]) -> trio.socket.SocketType | None:
    """Return the first socket that connects, and close the others. Add failures to ``errors``."""
    sockets: list[trio.socket.SocketType] = []
    connected: list[trio.socket.SocketType] = []

    @trio.lowlevel.enable_ki_protection
    async def attempt(target: Resolved, has_failed: trio.Event) -> None:
        family, kind, protocol, _, address = target
        try:
            sockets.append(dialling := trio.socket.socket(family, kind, protocol))
            await dialling.connect(address)
        except OSError as error:
            errors.append(error)
            has_failed.set()
        else:
            connected.append(dialling)
            nursery.cancel_scope.cancel()

    try:
        async with trio.open_nursery() as nursery:
            for target in _alternating_families(found):
                has_failed = trio.Event()
                nursery.start_soon(attempt, target, has_failed)
                with trio.move_on_after(NEXT_ADDRESS_S):
                    await has_failed.wait()
        if not connected:
            return None
        sockets.remove(connected[0])
        return connected[0]
    finally:
        for unused in sockets:
            unused.close()


def _alternating_families(found: Sequence[Resolved]) -> list[Resolved]:
    """Interleave IPv6 and IPv4 addresses, so that a broken family delays the other only once."""
    families = [family for family, *_ in found]
    order = sorted(range(len(found)), key=lambda index: families[:index].count(families[index]))
    return [found[index] for index in order]


def _unreachable(where: HostPort, errors: Sequence[Exception]) -> Unreachable:
    """Return the error for a host whose lookup or connection attempts have failed."""
    if problem := explain_file_limit(errors[0]) or explain_zone_error(where.host, errors[0]):
        return Unreachable(f"cannot dial {where}: {problem}")
    reason = getattr(errors[0], "strerror", None) or str(errors[0]) or type(errors[0]).__name__
    has_no_route = any(getattr(error, "errno", None) == errno.EHOSTUNREACH for error in errors)
    if has_no_route and sys.platform == "darwin":
        reason += (
            " (the app that started Python may lack macOS's Local Network permission; grant it in "
            "System Settings > Privacy & Security, or use Terminal)"
        )
    return Unreachable(f"nobody answers at {where}: {reason}")


# ---------------------------------------------------------------- listening


def listening_host(where: HostPort) -> str | None:
    """Return the host to resolve with AI_PASSIVE. "::" and "" mean all IPv4 and IPv6 addresses."""
    return None if where.is_wildcard and where.host != "0.0.0.0" else where.host


def listen_at(found: Sequence[Resolved], port: int, *, backlog: int) -> list[socket.socket]:
    """Return listening sockets for these addresses, all with the same port. Those that this machine
    lacks are skipped: "localhost" may resolve to ::1 although IPv6 is disabled. Raises OSError.
    """
    tries_left = 1 if port else PORT_TRIES
    while True:
        try:
            return _listen_at_all(found, port, backlog)
        except OSError as error:
            tries_left -= 1
            if not tries_left or error.errno != errno.EADDRINUSE:
                raise


def _listen_at_all(found: Sequence[Resolved], port: int, backlog: int) -> list[socket.socket]:
    listeners: list[socket.socket] = []
    with ExitStack() as on_failure, FORK_GUARD:
        for family, _, _, _, (host, _, *scope) in dict.fromkeys(found):
            try:
                opened = _listen_exclusively(family, (host, port, *scope), backlog)
            except OSError as error:
                if error.errno not in _ABSENT:
                    raise
                continue
            for listener in opened:
                close_on_fork(on_failure.enter_context(listener))
            listeners += opened
            port = opened[0].getsockname()[1]
        on_failure.pop_all()
    if not listeners:
        raise OSError(errno.EADDRNOTAVAIL, "no usable address")
    return listeners


def _listen_exclusively(
    family: socket.AddressFamily, address: tuple[Any, ...], backlog: int
) -> list[socket.socket]:
    """Listen at an address. A wildcard also takes its port at the loopback address.

    macOS and Windows let another socket listen there, which then gets all local connections. Linux
    refuses any second socket, so it refuses ours too.
    """
    host, port, *_ = address
    loopback = _LOOPBACK_OF_WILDCARD.get(host)
    if loopback and port:
        _require_free(family, (loopback, port))
    listeners = [socket.create_server(address, family=family, backlog=backlog)]
    if loopback:
        with suppress(OSError):
            local = loopback, listeners[0].getsockname()[1]
            listeners.append(socket.create_server(local, family=family, backlog=backlog))
    return listeners


def _require_free(family: socket.AddressFamily, address: tuple[str, int]) -> None:
    """Raise OSError if another socket listens at the address."""
    with socket.socket(family) as probe:
        if os.name == "posix":  # ignore closed connections; on Windows it would ignore listeners
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
        try:
            probe.bind(address)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise
