"""The web server beside a peer: its socket, its thread, its token.

Whoever reaches the port may read, as with the metrics, so bind it to 127.0.0.1 or to a network of
your own. Who has the token may write with the peer's key.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import socket
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from secrets import token_urlsafe
from urllib.parse import quote

import trio
from anyio.from_thread import BlockingPortal
from uvicorn import Config, Server
from uvicorn.protocols.http.h11_impl import H11Protocol

from gossipbook.descriptors import close_on_fork
from gossipbook.errors import UsageError
from gossipbook.peer.peer import Peer
from gossipbook.services.ports import not_available
from gossipbook.services.web.api import Api
from gossipbook.text import lines_of
from gossipbook.transport.address import HostPort, number_in

MOST_CONNECTIONS = 256
REQUEST_S = 10.0
"""A connection that has asked for nothing within this time is closed."""
UNREAD_S = 30.0
"""The same for a client that reads nothing, if the system can measure it."""
UNREAD_BYTES = 65_536
"""The system keeps so much for a client that does not read. By itself it would take megabytes."""
RESTART_S = 1.0

log = logging.getLogger("gossipbook.web")


@asynccontextmanager
async def serve(
    peer: Peer, host: str = "127.0.0.1", port: int = 8080, *, token: str | None = None
) -> AsyncIterator[str]:
    """Serve the peer's page and its API at http://host:port, until the end of the block.

    Gives the page's link, which ends with the ``token`` that writing needs: by default a new one.
    Port 0 picks a free port. If the server fails, the peer trades on, the log says why, and the
    server is started again. Raises UsageError if the address is not available, and for a token that
    fits into no header.
    """
    token = token_urlsafe(16) if token is None else token
    if not re.fullmatch("[!-~]+", token):
        raise UsageError("this token fits into no header; use ASCII letters, digits and signs")
    try:
        listener = await trio.to_thread.run_sync(listen, host, port)
    except (OSError, OverflowError) as error:
        raise not_available("the page", error, host, port) from None
    names = () if number_in(host) else (host,)
    failure: BaseException | None = None
    async with BlockingPortal() as portal:
        served = Served(listener, partial(Api, peer, portal, token), names)
        thread = threading.Thread(target=served.run, name="gossipbook web", daemon=True)
        thread.start()
        try:
            place = HostPort(host, listener.getsockname()[1])
            yield f"http://{place}/#token={quote(token, safe='')}"
        except BaseException as error:  # raised below, outside the portal, which would wrap it
            failure = error
        with trio.CancelScope(shield=True):
            served.stop()
            await trio.to_thread.run_sync(thread.join)
            await portal.stop(cancel_remaining=True)
        listener.close()
    if failure is not None:
        raise failure


def load_token(path: str | os.PathLike[str]) -> str:
    """The token in this file, which only its owner can read; a new one if there is none.

    So links and scripts go on working after a restart. Delete the file to end them.
    """
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with open(descriptor, "w") as file:
            file.write(token_urlsafe(16) + "\n")
    except FileExistsError:
        pass
    except OSError as error:
        raise UsageError(f"{os.fspath(path)} cannot be written: {error.strerror}") from None
    token = lines_of(path)[0].strip()
    if not token:
        raise UsageError(f"{os.fspath(path)} is empty; delete it, and the peer makes a new token")
    return token


def listen(host: str, port: int) -> socket.socket:
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, _, _, _, address = found[0]
    listener = socket.create_server(address[:2], family=family, backlog=MOST_CONNECTIONS)
    close_on_fork(listener)
    # Connections inherit both.
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNREAD_BYTES)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(UNREAD_S * 1000))
    return listener


class Served:
    """The server in its thread."""

    def __init__(
        self,
        listener: socket.socket,
        make_api: Callable[[], Api],
        names: tuple[str, ...],
    ) -> None:
        self._listener = listener
        self._make_api = make_api
        self._names = names
        self._is_over = threading.Event()
        self._end: Callable[[], object] = lambda: None

    def run(self) -> None:
        """Serve until it is stopped, and begin anew after a failure."""
        while not self._is_over.is_set():
            try:
                asyncio.run(self._serve())
            except (Exception, SystemExit):
                log.exception("the web server has failed; it starts again, and the peer trades on")
            self._is_over.wait(RESTART_S)

    def stop(self) -> None:
        """End it, from another thread."""
        self._is_over.set()
        with suppress(RuntimeError):  # its loop has ended already
            self._end()

    async def _serve(self) -> None:
        api = self._make_api()
        server = Server(
            Config(
                api.app(self._names),
                http=Connection,
                ws="wsproto",
                ws_max_size=65_536,
                lifespan="off",
                log_config=None,
                log_level="critical",  # whatever clients send is no news for the log
                access_log=False,
                proxy_headers=False,
                server_header=False,
                h11_max_incomplete_event_size=16_384,
                timeout_graceful_shutdown=1,
            )
        )

        def end() -> None:
            api.close()
            server.should_exit = True

        self._end = partial(asyncio.get_running_loop().call_soon_threadsafe, end)
        if self._is_over.is_set():
            return
        listener = self._listener.dup()  # uvicorn closes it
        close_on_fork(listener)
        try:
            await server.serve([listener])
        finally:
            api.close()


class Connection(H11Protocol):
    """One connection. If there are too many, or nothing is asked for, it is closed."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        if len(self.connections) > MOST_CONNECTIONS:
            transport.abort()
        self.loop.call_later(REQUEST_S, self._end_if_idle)

    def _end_if_idle(self) -> None:
        if self in self.connections and self.cycle is None:
            self.transport.abort()
