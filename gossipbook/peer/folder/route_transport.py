"""The default transport of a member that joined, which listens so that the members stay linked
without the inviter. It keeps its port, since that is where the others look for it after a restart.

It also keeps its *usual* host for as long as the machine has it. Otherwise it follows the route to
the other peer, or else takes the machine's LAN address. So a substitute, such as the Wi-Fi's
address while a VPN is down, does not outlast its cause. The others learn of a move from the hello
of the next dial. It never listens at all addresses.
"""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress

import trio

from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair
from gossipbook.transport.address import HostPort, is_loopback
from gossipbook.transport.local_hosts import host_towards, is_lost, lan_host, resolve_number
from gossipbook.transport.tcp import Resolved, listen_at, resolve
from gossipbook.transport.tls import BACKLOG, TlsEndpoint, TlsTransport
from gossipbook.util.contexts import background_tasks

RESOLVE_S = 2.0
"""How long the inviter's host name may delay a start. An offline inviter's name may not resolve."""

CHECK_S = 1.0
"""The interval between checks of the address. No portable call reports a change."""

log = logging.getLogger("gossipbook.transport")


class RouteTransport(TlsTransport):
    """Listens at the local address that leads to another peer, or else at the last address. With
    ``prefers_last``, the order is reversed. If the last port is taken, it takes any. While it
    cannot listen at all, it only dials.
    """

    def __init__(
        self, *, towards: HostPort | None, last: HostPort | None, prefers_last: bool = False
    ) -> None:
        super().__init__()
        self._towards = towards
        self._last = last or HostPort("", 0)
        self._prefers_last = prefers_last

    @asynccontextmanager
    async def open(self, genesis: Genesis, keypair: Keypair) -> AsyncIterator[TlsEndpoint]:
        remote = await _resolve_briefly(self._towards)
        async with super().open(genesis, keypair) as endpoint, background_tasks() as nursery:
            listener = _MovingListener(endpoint, nursery, remote=remote, last=self._last)
            listener.start(prefers_last=self._prefers_last)
            endpoint.refresh_address = listener.follow
            nursery.start_soon(listener.keep_following)
            try:
                yield endpoint
            finally:
                endpoint.refresh_address = None


class _MovingListener:
    """The listening sockets of one endpoint. A former address stays open until the machine loses
    it, since invitations and other peers may still have it.
    """

    def __init__(
        self,
        endpoint: TlsEndpoint,
        nursery: trio.Nursery,
        *,
        remote: Sequence[Resolved],
        last: HostPort,
    ) -> None:
        self._endpoint = endpoint
        self._nursery = nursery
        self._remote = remote
        self._usual_host, self._port = last
        self._host = ""  # which is advertised
        self._open: dict[str, tuple[int, trio.CancelScope]] = {}  # the port and task, by host

    def start(self, *, prefers_last: bool) -> None:
        """Listen at the first host. It becomes the usual one, unless it replaces a lost one."""
        last, route = self._usual_host, host_towards(self._remote)
        for host in (last, route) if prefers_last else (route, last):
            if host and self._move_to(host):
                break
        if not (last and is_lost(last)):
            self._usual_host = self._host

    @trio.lowlevel.enable_ki_protection
    async def keep_following(self) -> None:
        while True:
            await trio.sleep(CHECK_S)
            self.follow()

    def follow(self) -> None:
        """Move if that is due. A machine without any address keeps advertising its last one."""
        host = self._wanted_host()
        if host and host != self._host and self._move_to(host):
            address = str(HostPort(host, self._port))
            log.info("this peer now listens at %s", address, extra={"address": address})
        for former in self._open.keys() - {self._host}:
            if is_lost(former):
                _, accepting = self._open.pop(former)
                accepting.cancel()

    def _wanted_host(self) -> str | None:
        if self._usual_host and not is_lost(self._usual_host):
            return self._usual_host
        if route := host_towards(self._remote):
            return route
        host = lan_host()
        return None if host is None or is_loopback(host) else host

    def _move_to(self, host: str) -> bool:
        """Listen at a host and advertise it. Return whether that was possible."""
        if not (host in self._open or self._listen(host, self._port) or self._listen(host, 0)):
            return False
        self._host = host
        self._port, _ = self._open[host]
        self._endpoint.advertise(HostPort(host, self._port))
        return True

    def _listen(self, host: str, port: int) -> bool:
        try:
            sockets = listen_at(resolve_number(host, port), port, backlog=BACKLOG)
        except OSError, UnicodeError:
            return False
        listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(raw)) for raw in sockets]
        scope = trio.CancelScope()
        self._open[host] = sockets[0].getsockname()[1], scope
        self._nursery.start_soon(self._accept, listeners, scope)
        return True

    @trio.lowlevel.enable_ki_protection
    async def _accept(self, listeners: list[trio.SocketListener], scope: trio.CancelScope) -> None:
        try:
            with scope:
                async with trio.open_nursery() as nursery:
                    for listener in listeners:
                        nursery.start_soon(self._endpoint.accept_loop, listener, nursery)
        finally:
            for listener in listeners:
                listener.socket.close()


async def _resolve_briefly(remote: HostPort | None) -> Sequence[Resolved]:
    if remote is not None:
        with trio.move_on_after(RESOLVE_S), suppress(OSError, UnicodeError):
            return await resolve(*remote)
    return ()
