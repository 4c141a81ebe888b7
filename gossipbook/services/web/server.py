"""The web server of a peer: its options, its thread, and its restart after a failure."""

import asyncio
import logging
import re
import socket
import threading
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from urllib.parse import quote

import trio
from anyio.from_thread import BlockingPortal
from starlette.types import ASGIApp

from gossipbook.errors import UsageError
from gossipbook.peer.peer import Peer
from gossipbook.services.ports import bound_address, listen
from gossipbook.services.web.api import Api
from gossipbook.services.web.connections import MAX_CONNECTIONS, Server
from gossipbook.services.web.guard import Access, Guard
from gossipbook.services.web.tokens import load_token, new_token
from gossipbook.transport.address import HostPort
from gossipbook.util.contexts import HeldError
from gossipbook.util.descriptors import close_on_fork
from gossipbook.util.plain import plain_arguments
from gossipbook.util.threads import in_thread
from gossipbook.util.trio_only import THROUGH_CALL, require_trio

__all__ = ["load_token", "serve"]

RESTART_S = 1.0

log = logging.getLogger("gossipbook.web")


@plain_arguments
@asynccontextmanager
async def serve(
    peer: Peer,
    host: str = "127.0.0.1",
    port: int = 8080,
    *,
    token: str | None = None,
    allowed_hosts: Iterable[str] = (),
    allowed_origins: Iterable[str] = (),
    private: bool = False,
) -> AsyncIterator[str]:
    """Serve the trading page and HTTP API at http://host:port during an ``async with`` block.

    Yields the page's URL once the port accepts connections. The URL ends with the bearer ``token``
    that write requests need. By default a new token is generated. Reads need the token too if the
    network lists its members, or with ``private``. Port 0 picks a free port, and the host "::"
    means all IPv4 and IPv6 addresses.

    The Host header must be an IP address, "localhost", ``host`` or one of ``allowed_hosts``, such
    as "market.example.org". Cross-origin requests are refused, except from ``allowed_origins``,
    such as "http://localhost:5173".

    If the server fails, the peer keeps trading, the cause is logged, and the server restarts.
    Raises UsageError if the address is not available, and for an invalid token, name or origin.
    """
    require_trio("web.serve", THROUGH_CALL)
    token = new_token() if token is None else token
    if not re.fullmatch("[!-~]+", token):
        raise UsageError("invalid token: use printable ASCII characters without spaces")
    # A closed group refuses strangers' links, so its page must not show them the same data.
    is_private = private or peer.genesis.members is not None
    access = Access.of(hosts=allowed_hosts, origins=allowed_origins, private=is_private)
    if host:
        access = replace(access, hosts=access.hosts | {host.lower()})
    where = HostPort(host, port)
    listeners = await in_thread(partial(listen, "the page", where, backlog=MAX_CONNECTIONS))
    async with HeldError() as held, BlockingPortal() as portal:
        guard = partial(Guard, access=access, token=token)
        supervisor = Supervisor(listeners, partial(Api, peer, portal, token), guard)
        thread = threading.Thread(target=supervisor.run, name="gossipbook web", daemon=True)
        thread.start()
        try:
            authority = str(bound_address(host, listeners)).replace("%", "%25")  # of a zone
            yield f"http://{authority}/#token={quote(token, safe='')}"
        except BaseException as error:
            held.error = error
        with trio.CancelScope(shield=True):
            supervisor.stop()
            await in_thread(thread.join, needs_event_loop=True)
            await portal.stop(cancel_remaining=True)
        for listener in listeners:
            listener.close()


class Supervisor:
    """Runs the server in the calling thread, and restarts it after a failure."""

    def __init__(
        self,
        listeners: list[socket.socket],
        make_api: Callable[[], Api],
        guard: Callable[[ASGIApp], ASGIApp],
    ) -> None:
        self._listeners = listeners
        self._make_api = make_api
        self._guard = guard
        self._is_stopped = threading.Event()
        self._end: Callable[[], object] = lambda: None

    def run(self) -> None:
        """Serve until ``stop`` is called."""
        while not self._is_stopped.is_set():
            try:
                asyncio.run(self._serve())
            except Exception, SystemExit:
                log.exception("the web server has failed and will restart; the peer keeps trading")
            self._is_stopped.wait(RESTART_S)

    def stop(self) -> None:
        """Stop the server. This is safe to call from another thread."""
        self._is_stopped.set()
        with suppress(RuntimeError):  # its loop is already closed
            self._end()

    async def _serve(self) -> None:
        api = self._make_api()
        server = Server(self._guard(api.app()))

        def end() -> None:
            api.close()
            server.stop()

        self._end = partial(asyncio.get_running_loop().call_soon_threadsafe, end)
        if self._is_stopped.is_set():
            return
        copies = [listener.dup() for listener in self._listeners]  # the server closes them
        for copy in copies:
            close_on_fork(copy)
        try:
            await server.serve(copies)
        finally:
            api.close()
