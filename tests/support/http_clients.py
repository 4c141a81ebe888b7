"""A served peer, and blocking HTTP and WebSocket clients that expose every header."""

import json
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from http.client import HTTPConnection, HTTPMessage
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import trio
from support.scenario import GENESIS
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, RejectConnection, RejectData, Request, TextMessage

import gossipbook as gb
from gossipbook.services import web

TOKEN = "se(cr+et"
QUOTED_TOKEN = "se%28cr%2Bet"
BEARER = {"Authorization": f"Bearer {TOKEN}"}
ORDER = json.dumps({"market": "ONE", "side": "buy", "price": "1", "quantity": "1"})


class Reply(NamedTuple):
    status: int
    headers: HTTPMessage
    body: bytes
    """The response body; for a stream, only its first message."""

    @property
    def fields(self) -> Any:
        return json.loads(self.body)


class Client:
    """Sends each request over a new connection, in a worker thread."""

    def __init__(self, port: int, host: str = "127.0.0.1") -> None:
        self.host, self.port = host, port

    def connect(self) -> socket.socket:
        return socket.create_connection((self.host, self.port), timeout=30)

    async def request(
        self, path: str, method: str = "GET", body: str | None = None, **headers: str
    ) -> Reply:
        """Send a request and return the reply. Underscores in header names become hyphens."""

        def exchange() -> Reply:
            with closing(HTTPConnection(self.host, self.port)) as connection:
                connection.sock = self.connect()
                named = {name.replace("_", "-"): value for name, value in headers.items()}
                connection.request(method, path, body, named)
                with connection.getresponse() as response:
                    if response.headers.get_content_type() == "text/event-stream":
                        content = next(line[6:] for line in response if line.startswith(b"data: "))
                    else:
                        content = response.read()
                    return Reply(response.status, response.headers, content)

        return await trio.to_thread.run_sync(exchange)

    async def websocket(self, path: str, subprotocols: Sequence[str] = (), **headers: str) -> Reply:
        """Return the handshake's status, with the first message or the refusal as the body."""
        host = headers.pop("Host", f"127.0.0.1:{self.port}")
        extra = [(name.encode(), value.encode()) for name, value in headers.items()]
        upgrade = Request(host, path, extra_headers=extra, subprotocols=list(subprotocols))
        return await trio.to_thread.run_sync(self._first_message, upgrade)

    def _first_message(self, upgrade: Request) -> Reply:
        client = WSConnection(ConnectionType.CLIENT)
        status, headers, body = 101, HTTPMessage(), b""
        with self.connect() as connection:
            connection.sendall(client.send(upgrade))
            while data := connection.recv(65_536):
                client.receive_data(data)
                for event in client.events():
                    if isinstance(event, AcceptConnection) and event.subprotocol:
                        headers["sec-websocket-protocol"] = event.subprotocol
                    elif isinstance(event, RejectConnection):
                        status = event.status_code
                    elif isinstance(event, RejectData):
                        body += event.data
                        if event.body_finished:
                            return Reply(status, headers, body)
                    elif isinstance(event, TextMessage):
                        body += event.data.encode()
                        if event.message_finished:
                            return Reply(status, headers, body)
        return Reply(status, headers, body)


@asynccontextmanager
async def serving(host: str = "127.0.0.1", **options: Any) -> AsyncIterator[tuple[gb.Peer, Client]]:
    """Serve a new peer with these options of ``web.serve``."""
    with trio.fail_after(120):
        async with (
            gb.open_peers(gb.Genesis("web", GENESIS.markets), 1, witnesses=1) as (peer,),
            web.serve(peer, host, 0, token=TOKEN, **options) as link,
        ):
            yield peer, Client(urlsplit(link).port or 0)
