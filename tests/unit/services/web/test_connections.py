"""The web server conforms to HTTP on every platform, and does not touch the host's logging."""

import asyncio
import logging
import mimetypes
import socket
from contextlib import closing, suppress
from http.client import HTTPConnection
from typing import Any

import pytest
import trio
from starlette.responses import Response
from support.http_clients import BEARER, ORDER, TOKEN, Client, serving
from support.virtual_time import real_time

from gossipbook.services.web import channels, connections, static
from gossipbook.services.web.guard import Guard
from gossipbook.services.web.subjects import PeerSubject

GET = b"GET /api/peer HTTP/1.1\r\nHost: localhost\r\n\r\n"
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
HALF_POST = b"POST /api/orders HTTP/1.1\r\nHost: localhost\r\nContent-Length: 50\r\n\r\n{"


@real_time
async def test_connections_disable_nagles_algorithm(monkeypatch: pytest.MonkeyPatch) -> None:
    options, received = [], connections.Connection.data_received

    def record_option(self: Any, data: bytes) -> None:
        connection = self.transport.get_extra_info("socket")
        options.append(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))
        received(self, data)

    monkeypatch.setattr(connections.Connection, "data_received", record_option)
    async with serving() as (_, client):
        await client.request("/api/peer")
    assert options and all(options)


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "rest", "status"), [(GET, b"GET /api", b"200"), (HALF_POST, b" ", b"401")]
)
@real_time
async def test_connection_is_closed_if_its_second_request_stays_incomplete(
    first: bytes, rest: bytes, status: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_until_closed(client: Client) -> bytes:
        with client.connect() as connection:
            connection.sendall(first)
            data = b""
            while not data.endswith(b"}"):
                data += connection.recv(65_536)
            with suppress(ConnectionError):
                connection.sendall(rest)
                data += connection.recv(1)  # raises TimeoutError if it stays open
            return data

    async def respond_late(self: Guard, scope: Any, receive: Any, send: Any) -> None:
        await asyncio.sleep(0.35)  # so the timer of the first request has run out
        await respond(self, scope, receive, send)

    respond = Guard.__call__
    monkeypatch.setattr(Guard, "__call__", respond_late)
    monkeypatch.setattr(connections, "REQUEST_S", 0.3)
    async with serving() as (_, client):
        data = await trio.to_thread.run_sync(read_until_closed, client)
    assert data.split()[1] == status and data.endswith(b"}")


@pytest.mark.long
@real_time
async def test_streams_outlast_the_request_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    follow = PeerSubject._follow

    async def follow_late(self: PeerSubject) -> None:
        await trio.sleep(0.5)
        await follow(self)

    async def read(request: Any) -> None:
        types.append((await request("/api/stream?market=ONE")).fields["type"])

    types: list[str] = []
    monkeypatch.setattr(connections, "REQUEST_S", 0.3)
    monkeypatch.setattr(PeerSubject, "_follow", follow_late)
    async with serving() as (_, client), trio.open_nursery() as nursery:
        nursery.start_soon(read, client.request)
        nursery.start_soon(read, client.websocket)
    assert types == ["peer", "peer"]


@pytest.mark.parametrize("steps", range(4))
def test_connection_that_arrives_while_the_server_stops_is_closed(steps: int) -> None:
    async def connect_and_stop(listener: socket.socket, client: socket.socket) -> None:
        server = connections.Server(Response())
        serving_task = asyncio.create_task(server.serve([listener]))
        await asyncio.sleep(0.01)
        client.connect(listener.getsockname())
        for _ in range(steps):
            await asyncio.sleep(0)
        server.stop()
        await serving_task

    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as client:
        client.settimeout(10)
        asyncio.run(connect_and_stop(listener, client))
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""  # a leak is a TimeoutError or a ResourceWarning


def test_peer_status_is_delivered_before_an_already_queued_market_snapshot() -> None:
    async def read() -> list[str]:
        reader = channels.Reader()
        reader.enqueue("snapshot")
        reader.begin("peer")
        reader.enqueue("change")
        reader.end()
        return [text async for texts in reader.messages() for text in texts]

    assert asyncio.run(read()) == ["peer", "snapshot", "change"]


@real_time
async def test_responses_have_the_headers_that_http_requires() -> None:
    async with serving() as (_, client):
        for scheme in ("bearer", "BEARER", "Bearer "):
            placed = await client.request(
                "/api/orders", "POST", ORDER, Authorization=f"{scheme} {TOKEN}"
            )
            assert placed.status == 200 and placed.headers["date"].endswith(" GMT")
        refused = await client.request("/api/orders", "POST", ORDER)
        assert refused.headers["www-authenticate"] == 'Bearer realm="gossipbook"'
        allowed = {
            "/api/orders": {"GET", "HEAD", "POST", "PATCH", "DELETE"},
            "/api/peer": {"GET", "HEAD"},
            "/page.js": {"GET", "HEAD"},
        }
        for path, methods in allowed.items():
            reply = await client.request(path, "PUT")
            assert (reply.status, set(reply.headers["allow"].split(", "))) == (405, methods)
        assert (await client.request("/api/nothing", "POST")).status == 404
        assert (await client.request("/api/peer/")).status == 404, "a redirect loses a sub-path"
        assert (await client.request("/api/stream")).headers["x-accel-buffering"] == "no"


@real_time
async def test_refused_websocket_handshake_returns_a_json_error() -> None:
    async with serving() as (_, client):
        reply = await client.websocket("/api/stream?market=GOLD")
    assert (reply.status, reply.fields["error"]) == (404, "UnknownMarket")


@real_time
async def test_media_types_do_not_depend_on_the_system(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = {
        "/": "text/html; charset=utf-8",
        "/page.js": "text/javascript; charset=utf-8",
        "/page.css": "text/css; charset=utf-8",
        "/icon.svg": "image/svg+xml",
    }
    mimetypes.init()
    for suffix in static.MEDIA_TYPES:
        monkeypatch.setitem(mimetypes.types_map, suffix, "text/plain")
    async with serving() as (_, client):
        found = {path: (await client.request(path)).headers["content-type"] for path in expected}
    assert found == expected


def test_every_file_of_the_page_is_served() -> None:
    assert set(static.page_files().values()) == set(static.PAGE.rglob("*"))


@real_time
async def test_websocket_may_have_a_long_url_and_the_cookies_of_other_local_servers() -> None:
    async with serving() as (_, client):
        path = f"/api/stream?{'&' * 100_000}token={TOKEN}"
        reply = await client.websocket(path, Cookie="other=" + "x" * 10_000)
    assert reply.status == 101 and reply.body


@pytest.mark.parametrize("mistake", ["sends early", "sends bad text", "leaves"])
def test_websocket_client_that_misbehaves_or_leaves_causes_no_warning(
    mistake: str, caplog: pytest.LogCaptureFixture
) -> None:
    bad_text_and_close = b"\x81\x81\0\0\0\0\xff" + b"\x88\x80\0\0\0\0"

    async def app(_scope: Any, _receive: Any, send: Any) -> None:
        await send({"type": "websocket.accept"})
        if mistake == "leaves":
            client.close()
            for _ in range(20):
                await send({"type": "websocket.send", "text": "news"})

    async def connect() -> None:
        server = connections.Server(app)
        transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
            server._connect, accepted
        )
        transport.get_protocol().data_received(UPGRADE)
        if mistake == "sends early":
            transport.get_protocol().data_received(b"\x81\x01a")
        elif mistake == "sends bad text":
            await transport.get_protocol().send({"type": "websocket.accept"})
            transport.get_protocol().data_received(bad_text_and_close)
        await asyncio.wait(server._state.tasks)
        await asyncio.sleep(0)
        assert transport.is_closing()

    client, accepted = socket.socketpair()
    with client:
        asyncio.run(connect())
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


@real_time
async def test_server_neither_configures_nor_uses_uvicorns_loggers(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def configuration() -> list[Any]:
        loggers = [logging.getLogger(f"uvicorn.{name}") for name in ("error", "access", "asgi")]
        return [(log.level, [*log.handlers], [*log.filters], log.propagate) for log in loggers]

    def misbehave(client: Client) -> None:
        with client.connect() as connection:
            connection.sendall(b"\0\r\n\r\n")
            connection.recv(1)
        with closing(HTTPConnection(client.host, client.port)) as aborted:
            aborted.request("POST", "/api/orders", "{", BEARER | {"Content-Length": "50"})

    caplog.set_level(1)
    before = configuration()
    async with serving() as (_, client):
        await trio.to_thread.run_sync(misbehave, client)
        await client.request("/api/peer")
        await client.websocket("/api/stream?token=secret")
        assert configuration() == before
    assert [record for record in caplog.records if record.name.startswith("uvicorn")] == []
    assert "Traceback" not in caplog.text and "secret" not in caplog.text


def test_worker_count_of_the_hosts_server_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEB_CONCURRENCY", "")
    assert connections.Server(Response())._config.workers == 1
