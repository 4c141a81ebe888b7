"""A guest's default transport, which listens so that the members stay linked without the inviter.

It keeps its port, since that is where the others look for it after a restart.
"""

import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import trio

from gossipbook.errors import UsageError
from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair
from gossipbook.transport.address import HostPort, host_of, parse
from gossipbook.transport.tls import TlsEndpoint, TlsTransport

RESOLVE_S = 2.0
"""How long the inviter's host name may delay a start. It may resolve only while she is online."""


class RouteTransport(TlsTransport):
    """Listens at the local address that leads to the inviter, or without one at the last address.
    If the last port is taken, it takes any. If it cannot listen at all, it only dials.
    """

    def __init__(self, folder: MemberFolder, inviter: HostPort) -> None:
        super().__init__()
        self._file = folder.guest_address
        self._inviter = inviter

    @asynccontextmanager
    async def open(self, genesis: Genesis, keypair: Keypair) -> AsyncIterator[TlsEndpoint]:
        last = HostPort("", 0)
        with suppress(OSError, ValueError):
            last = parse(self._file.read_text("utf-8").strip())
        host = await _local_host_towards(self._inviter) or last.host
        choices = [HostPort(host, last.port), HostPort(host, 0)] if host else []
        async with AsyncExitStack() as stack:
            for choice in *choices, None:
                self.listen = choice
                with suppress(UsageError):
                    endpoint = await stack.enter_async_context(super().open(genesis, keypair))
                    break
            if endpoint.address is not None:
                with suppress(OSError):  # a full disk must not stop the peer
                    write_atomically(self._file, f"{endpoint.address.decode()}\n")
            yield endpoint


async def _local_host_towards(remote: HostPort) -> str | None:
    """Return our address on the route to a host, if any. IPv4 comes first, as in `start`."""
    with trio.move_on_after(RESOLVE_S), suppress(OSError, UnicodeError):
        found = await trio.socket.getaddrinfo(*remote, type=socket.SOCK_DGRAM)
        for family, kind, _, _, address in sorted(found):
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.connect(address)  # only looks up the route; nothing is sent
                return host_of(probe.getsockname())
    return None
