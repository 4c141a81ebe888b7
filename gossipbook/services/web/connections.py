"""Runs uvicorn's HTTP and WebSocket protocols on our sockets, with limits on each connection.

The host program may run its own uvicorn server, and uvicorn's loggers are global. This module must
neither configure nor use those loggers, so it cannot use ``uvicorn.Server``.
"""

import asyncio
import logging
import re
import socket
import threading
from collections.abc import Iterator, Sized
from contextlib import contextmanager, suppress
from typing import Any

from starlette.types import ASGIApp
from uvicorn import Config
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.protocols.utils import ClientDisconnected
from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol
from uvicorn.server import ServerState
from websockets.exceptions import InvalidState
from websockets.http11 import Request

MAX_CONNECTIONS = 256
MAX_HEAD_BYTES = 131_072
"""The limit for a request's URL and headers. A stream's URL may name 1,024 markets, each with 32
percent-encoded characters.
"""
REQUEST_S = 10.0
"""A connection is closed if the headers of its next request are not complete within this time."""
UNREAD_S = 30.0
"""A connection is closed if the client reads nothing for this long, where the OS supports it."""
UNREAD_BYTES = 65_536
"""The size of the socket's send buffer, which would otherwise grow to megabytes."""
GRACE_S = 1.0
"""The time that requests have to finish when the server stops."""
POLL_S = 0.01

SILENT = logging.Logger("gossipbook.web.uvicorn", logging.CRITICAL)
"""A logger that outputs nothing. It replaces uvicorn's, which would log client errors and URLs that
contain the bearer token.
"""


class Server:
    """Serves an ASGI application until ``stop`` is called."""

    def __init__(self, app: ASGIApp) -> None:
        self._config = _Config(
            app,
            http=Connection,
            ws=SocketConnection,
            ws_max_size=65_536,
            lifespan="off",
            workers=1,  # or uvicorn parses WEB_CONCURRENCY, which is meant for another server
            interface="asgi3",
            proxy_headers=False,
            h11_max_incomplete_event_size=MAX_HEAD_BYTES,
        )
        self._config.load()
        self._config.loaded_app = app  # without the tracing that a low log level adds
        self._state = ServerState()
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        self._stopping.set()

    async def serve(self, listeners: list[socket.socket]) -> None:
        """Accept connections until ``stop`` is called, then close the listeners."""
        loop = asyncio.get_running_loop()
        acceptors = []
        try:
            for listener in listeners:
                acceptor = loop.create_server(self._connect, sock=listener, backlog=MAX_CONNECTIONS)
                acceptors.append(await acceptor)
            await self._stopping.wait()
            # If its server closes, asyncio leaks a connection that is accepted but not yet set up.
            with suppress(NotImplementedError):  # Windows
                for listener in listeners:
                    loop.remove_reader(listener)
            await asyncio.sleep(POLL_S)
        finally:
            for server in acceptors:
                server.close()
            for listener in listeners:
                listener.close()
            await self._drain()

    def _connect(self) -> Connection:
        return Connection(self._config, self._state, {})

    async def _drain(self) -> None:
        """Let requests and streams finish, cancel those that do not, and close all connections."""
        connections, tasks = self._state.connections, self._state.tasks
        for connection in list(connections):
            if isinstance(connection, Connection) and not connection.transport.is_closing():
                connection.shutdown()
        await _until_empty(tasks)
        for _ in range(2):  # after one cancel, a call still waits for the peer's thread
            for task in tasks:
                task.cancel()
            await asyncio.sleep(0)
        await _until_empty(tasks)  # a cancelled write still responds
        for connection in list(connections):
            connection.transport.close()
        await _until_empty(connections)
        for connection in list(connections):
            connection.transport.abort()


async def _until_empty(items: Sized) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(GRACE_S):
            while len(items):
                await asyncio.sleep(POLL_S)


class _Config(Config):
    def configure_logging(self) -> None:
        """Leave logging to the host program."""


class Connection(H11Protocol):
    """An HTTP connection. It is closed if there are more than ``MAX_CONNECTIONS``, or if no request
    arrives within ``REQUEST_S``.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.logger, self.access_log = SILENT, False
        self._request_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        with suppress(OSError):  # the client has already disconnected
            _tune(transport.get_extra_info("socket"))
        if len(self.connections) > MAX_CONNECTIONS:
            transport.abort()
        self._expect_request()

    def on_response_complete(self) -> None:
        self._expect_request()  # uvicorn's keep-alive timer stops at the next byte
        super().on_response_complete()

    def connection_lost(self, error: Exception | None) -> None:
        self._cancel_timer()
        super().connection_lost(error)

    def _expect_request(self) -> None:
        self._cancel_timer()
        unsent_bytes = self.transport.get_write_buffer_size()
        self._request_timer = self.loop.call_later(REQUEST_S, self._close_if_idle, unsent_bytes)

    def _cancel_timer(self) -> None:
        if self._request_timer is not None:
            self._request_timer.cancel()

    def _close_if_idle(self, unsent_bytes: int) -> None:
        is_websocket = self not in self.connections
        if is_websocket or (self.cycle is not None and not self.cycle.response_complete):
            return
        if self.transport.get_write_buffer_size() < unsent_bytes:
            self._expect_request()  # the client is still reading the last response
        else:
            self.transport.abort()


class SocketConnection(WebSocketsSansIOProtocol):
    """A connection after its upgrade to WebSocket.

    uvicorn has parsed the request, and passes it on whole as the first data. ``websockets`` parses
    it again, but refuses a line of over 8 KiB, and that limit is global. So it gets the request
    without the URL, which we put back afterwards, and without cookies, which we do not use.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        with _muted_in_this_thread(logging.getLogger("uvicorn.error")):  # it logs its first state
            super().__init__(*arguments, **options)
        self.logger = self.conn.logger = SILENT
        self._url = b""

    def data_received(self, data: bytes) -> None:
        if not self._url:
            method, self._url, rest = data.split(b" ", 2)
            data = b" ".join([method, b"/", re.sub(rb"\r\ncookie: [^\r]*", b"", rest)])
        elif not self.handshake_complete:  # a client must wait for our response
            self.transport.abort()
            return
        try:
            super().data_received(data)
        except InvalidState:  # uvicorn has answered a bad frame that came with the client's close
            self.transport.abort()

    def handle_connect(self, event: Request) -> None:
        event.path = self._url.decode()
        super().handle_connect(event)

    async def send(self, message: Any) -> None:
        if self.transport.is_closing():  # or asyncio warns of each further write of a burst
            raise ClientDisconnected
        await super().send(message)


@contextmanager
def _muted_in_this_thread(logger: logging.Logger) -> Iterator[None]:
    thread = threading.get_ident()

    def is_foreign(_record: logging.LogRecord) -> bool:
        return threading.get_ident() != thread

    logger.addFilter(is_foreign)
    try:
        yield
    finally:
        logger.removeFilter(is_foreign)


def _tune(connection: socket.socket) -> None:
    # Headers and body are two writes: Nagle's algorithm would hold the body for a delayed ACK.
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, UNREAD_BYTES)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(UNREAD_S * 1000))
