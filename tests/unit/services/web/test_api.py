"""The HTTP API of a peer over real sockets: routes, access control, streams and faulty clients."""

import json
import os
import re
import shutil
import socket
import stat
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from urllib.error import HTTPError
from urllib.parse import parse_qs, urlsplit
from urllib.request import Request, urlopen

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea
from support.scenario import GENESIS, limit
from support.trio_peers import keypair, until
from support.virtual_time import real_time
from support.web_readers import WebReader
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, CloseConnection, TextMessage
from wsproto.events import Request as Upgrade

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.services import web
from gossipbook.services.web import channels, connections, server

WEB_EXAMPLES = Path(__file__).parents[4] / "examples" / "web"
WITNESSED = gb.Genesis("web", GENESIS.markets)
UNKNOWN_ORDER = gb.OrderId("ONE", keypair(9).peer_id, 5, 0)


@dataclass
class Site:
    """A peer, and the port of its web server."""

    peer: gb.Peer
    port: int

    async def ask(self, path: str, method: str = "GET", body: Any = None, **headers: str) -> Any:
        """Send a request with the bearer token, unless a header overrides it. Return the status and
        the JSON body.
        """
        return await trio.to_thread.run_sync(self.fetch, path, method, body, headers)

    def fetch(self, path: str, method: str, body: Any, headers: dict[str, str]) -> tuple[int, Any]:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"authorization": "Bearer secret"} | headers
        request = Request(f"http://127.0.0.1:{self.port}{path}", data, headers, method=method)
        try:
            with urlopen(request, timeout=30) as response:
                return response.status, json.load(response)
        except HTTPError as error:
            with error:
                return error.code, json.load(error)

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), timeout=30)

    def events(self, query: str = "market=ONE&candles=1s") -> Iterator[Any]:
        """Yield the stream's server-sent events. This blocks, so call it in a thread."""
        with urlopen(f"http://127.0.0.1:{self.port}/api/stream?{query}", timeout=30) as stream:
            for line in stream:
                if line.startswith(b"data: "):
                    yield json.loads(line[6:])


@asynccontextmanager
async def served_peer(genesis: gb.Genesis = WITNESSED, **options: Any) -> AsyncIterator[Site]:
    with trio.fail_after(60):
        async with (
            gb.open_peers(genesis, 1, witnesses=1, **options) as (peer,),
            web.serve(peer, port=0, token="secret") as link,
        ):
            address, token = link.split("/#token=")
            assert token == "secret"
            yield Site(peer, int(address.rpartition(":")[2]))


# ---------------------------------------------------------------- the routes


@real_time
async def test_order_routes_return_the_same_fields_as_the_cli() -> None:
    async with served_peer() as site:
        prompt = Session(site.peer)
        order = {"market": "ONE", "side": "sell", "price": "7", "quantity": 5, "client_id": "12"}
        _, placed = await site.ask("/api/orders", "POST", order | {"wait": "final"})
        assert (placed["state"], placed["remaining"], placed["final"]) == ("open", "5", True)
        assert (await site.ask("/api/orders", "POST", order))[1] == placed, "a retry is idempotent"
        assert placed.pop("client_id") == "12"
        assert placed == (await prompt.answer("order 1")).fields["order"]
        assert (await site.ask("/api/orders?client_id=12"))[1] == [placed]
        assert (await site.ask(f"/api/orders?id={placed['id']}"))[1] == placed

        place = f"/api/orders?id={placed['id']}"
        _, changed = await site.ask(place, "PATCH", {"reduce_by": 2})
        assert (changed["remaining"], changed["refused"]) == ("3", None)
        buy = {"market": "ONE", "side": "buy", "type": "market", "quantity": "1"}
        _, bought = await site.ask("/api/orders", "POST", buy | {"wait": "final"})
        assert (bought["state"], bought["price"]) == ("filled", None)
        _, trades = await site.ask("/api/trades?market=ONE")
        assert [trade["own_side"] for trade in trades] == ["buy"]
        assert trades == [
            {name: value for name, value in trade.items() if name != "at"}
            for trade in (await prompt.answer("trades")).fields["trades"]
        ]
        assert (await site.ask("/api/orders?market=ONE"))[1] == (
            await prompt.answer("orders")
        ).fields["orders"]
        _, cancelled = await site.ask("/api/orders?market=ONE", "DELETE")
        assert [order["state"] for order in cancelled] == ["cancelled"]
        _, again = await site.ask(place, "DELETE")
        assert (again["state"], again["refused"]) == ("cancelled", "already-cancelled")


@real_time
async def test_read_routes_return_the_peers_book_trades_candles_and_status() -> None:
    async with served_peer() as site, gb.open_peers(WITNESSED, 1) as _:
        await site.peer.submit([limit("sell", 100 + step, 2) for step in range(5)])
        _, book = await site.ask("/api/book?market=ONE&levels=2")
        assert book == {"market": "ONE", "bids": [], "asks": [["100", "2"], ["101", "2"]]}
        assert await site.ask("/api/trades?market=ONE&last=5") == (200, [])
        assert await site.ask("/api/candles?market=ONE&interval=1m") == (200, [])
        _, reply = await site.ask("/api/peer")
        assert (reply["peer_id"], reply["network"]) == (site.peer.peer_id.hex(), "web")
        assert (reply["caught_up"], reply["obstacle"], reply["links"]) == (True, None, [])
        assert reply["finality"].keys() == {
            "seal",
            "present",
            "needed",
            "witnesses",
            "stalled",
            "unlinked",
        }
        assert [market["market"] for market in reply["markets"]] == ["ONE", "TWO"]


ORDER = {"market": "ONE", "side": "buy", "price": 1, "quantity": 1}
MISTAKES = [
    ("GET", "/api/book", None, 400, "UsageError", "market=SYMBOL"),
    ("GET", "/api/book?market=GOLD", None, 404, "UnknownMarket", "GOLD"),
    ("GET", "/api/book?market=ONE&levels=0", None, 400, "UsageError", "'0'"),
    ("GET", "/api/book?market=ONE&levels=%D9%A3", None, 400, "UsageError", "from 1 to"),
    ("GET", "/api/trades?market=ONE&las=5", None, 400, "UsageError", "'las'"),
    ("GET", "/api/trades?market=ONE&final=1", None, 400, "UsageError", "true or false"),
    ("GET", "/api/market?market=GOLD", None, 404, "UnknownMarket", "GOLD"),
    ("GET", "/api/available", None, 400, "UsageError", "market=SYMBOL"),
    ("GET", "/api/available?market=GOLD", None, 404, "UnknownMarket", "GOLD"),
    ("GET", "/api/available?market=ONE&author=nobody", None, 400, "UsageError", "'nobody'"),
    ("GET", f"/api/available?market=ONE&author={'0' * 64}", None, 400, "UsageError", "hex digits"),
    ("GET", "/api/candles?market=ONE&interval=2m", None, 400, "UsageError", "'2m'"),
    ("GET", "/api/stream?market=GOLD", None, 404, "UnknownMarket", "GOLD"),
    ("GET", "/api/orders?id=7", None, 400, "InvalidCommand", "'7'"),
    ("GET", f"/api/orders?id={UNKNOWN_ORDER}", None, 404, "NotFound", "order not found"),
    ("GET", "/api/orders?client_id=-1", None, 400, "UsageError", "'-1'"),
    ("GET", "/api/nothing", None, 404, "NotFound", "/api/nothing"),
    ("PUT", "/api/orders", {}, 405, "MethodNotAllowed", "PUT"),
    ("POST", "/api/orders", b"{", 400, "UsageError", "not valid JSON"),
    ("POST", "/api/orders", b"[" * 60_000, 400, "UsageError", "not valid JSON"),
    ("POST", "/api/orders", b'{"price": NaN}', 400, "UsageError", "NaN"),
    ("POST", "/api/orders", b'{"price": 1, "price": 2}', 400, "UsageError", "duplicate"),
    ("POST", "/api/orders", b" " * 70_000, 413, "RequestEntityTooLarge", "65,536"),
    ("POST", "/api/orders", [ORDER], 400, "UsageError", "one JSON object"),
    ("POST", "/api/orders", ORDER | {"prise": 2}, 400, "UsageError", "'prise'"),
    ("POST", "/api/orders", {"market": "ONE", "side": "buy"}, 400, "InvalidCommand", "quantity"),
    ("POST", "/api/orders", ORDER | {"market": "GOLD"}, 404, "UnknownMarket", "GOLD"),
    ("POST", "/api/orders", ORDER | {"price": 1.5}, 400, "InvalidCommand", "1.5"),
    ("POST", "/api/orders", ORDER | {"type": "stop"}, 400, "InvalidCommand", "'stop'"),
    ("POST", "/api/orders", ORDER | {"type": "market"}, 400, "UsageError", "'price'"),
    ("POST", "/api/orders", ORDER | {"wait": "long"}, 400, "UsageError", "'long'"),
    ("POST", "/api/orders", ORDER | {"expires_s": "soon"}, 400, "InvalidCommand", "soon"),
    ("POST", "/api/orders", ORDER | {"client_id": 1.5}, 400, "UsageError", "1.5"),
    ("PATCH", "/api/orders", {"price": 2}, 400, "InvalidCommand", "order id"),
    ("DELETE", "/api/orders", None, 400, "UsageError", "give either"),
    ("DELETE", "/api/orders?market=ONE&idd=3", None, 400, "UsageError", "'idd'"),
]


@real_time
async def test_invalid_request_places_nothing_and_reports_its_cause() -> None:
    async with served_peer() as site:
        await site.peer.submit(limit())
        wrong = []
        for method, path, body, *expected, words in MISTAKES:
            status, reply = await site.ask(path, method, body)
            if [status, *reply.values()][:2] != expected or words not in json.dumps(reply):
                wrong.append((method, path, str(body)[:60], expected, words, status, reply))
        assert not wrong
        assert site.peer.entry_count == 1


# ---------------------------------------------------------------- access control


@real_time
async def test_requests_from_foreign_origins_and_tokenless_writes_are_refused() -> None:
    async with served_peer() as site:
        for headers in ({"authorization": ""}, {"authorization": "Bearer secre"}):
            for method in ("POST", "PATCH", "DELETE"):
                path = "/api/orders" if method == "POST" else f"/api/orders?id={UNKNOWN_ORDER}"
                status, reply = await site.ask(path, method, ORDER, **headers)
                assert (status, reply["error"]) == (401, "Unauthorized")
        port = site.port
        foreign: list[dict[str, str]] = [
            {"origin": "https://example.org"},
            {"origin": "null"},
            {"origin": f"http://127.0.0.1:{port + 1}"},
            {"host": f"rebound.example:{port}"},
            {"host": f"rebound.example:{port}", "origin": f"http://rebound.example:{port}"},
            {"host": ""},
        ]
        for headers in foreign:
            for path in ("/api/peer", "/", "/api/stream"):
                status, reply = await site.ask(path, **headers)
                assert (status, reply["error"]) == (403, "Refused"), headers
            assert (await site.ask("/api/orders", "POST", ORDER, **headers))[0] == 403
        own = ({"origin": f"http://127.0.0.1:{port}"}, {"host": f"localhost:{port}"}, {})
        for headers in (*own, {"host": f"[::1]:{port}"}, {"host": "127.0.0.1"}):
            assert (await site.ask("/api/peer", **headers))[0] == 200, headers
        status, _ = await site.ask("/api/orders", "OPTIONS", origin=f"http://127.0.0.1:{port}")
        assert status == 405, "a preflight is only for allowed origins"
        assert site.peer.entry_count == 0


def test_load_token_persists_the_token_in_an_owner_only_file(tmp_path: Path) -> None:
    path = tmp_path / "alice.db.token"
    token = web.load_token(path)
    assert len(token) > 20 and web.load_token(path) == token
    assert stat.S_IMODE(os.stat(path).st_mode) == 0o600
    path.write_bytes(b"\xef\xbb\xbfmy-own-one\r\n")
    assert web.load_token(path) == "my-own-one", "as Notepad saves it"
    path.write_text("")
    with pytest.raises(gb.UsageError, match="delete it"):
        web.load_token(path)
    with pytest.raises(gb.UsageError, match="cannot be written"):
        web.load_token(tmp_path / "nowhere" / "alice.db.token")


@real_time
async def test_token_may_contain_any_printable_ascii_except_spaces() -> None:
    token = "a+b&c#%"
    async with gb.open_peers(WITNESSED, 1) as (peer,), web.serve(peer, port=0, token=token) as link:
        address, _, rest = link.partition("/#")
        assert parse_qs(rest) == {"token": [token]}
        site = Site(peer, int(address.rpartition(":")[2]))
        given = {"authorization": f"Bearer {token}"}
        assert (await site.ask("/api/orders", "POST", ORDER, **given))[0] == 200
        for wrong in ("", "two words", "geheim\u00fc", "two\nlines"):
            with pytest.raises(gb.UsageError, match="invalid token"):
                async with web.serve(peer, port=0, token=wrong):
                    pass


@real_time
async def test_serve_raises_usage_error_if_the_port_is_in_use() -> None:
    async with served_peer() as site:
        with pytest.raises(gb.UsageError, match="another program listens there"):
            async with web.serve(site.peer, port=site.port):
                pass


# ---------------------------------------------------------------- the stream


@pytest.mark.long
@real_time
async def test_sse_and_websocket_give_the_same_book_until_the_peer_closes() -> None:
    """A reader that connects later reconstructs the same book, too."""
    received: dict[str, list[Any]] = {"events": [], "socket": [], "late": []}

    def read(name: str, messages: Iterator[Any]) -> None:
        received[name].extend(messages)

    async with served_peer() as site:
        threads = [threading.Thread(target=read, args=("events", site.events()))]
        threads += [threading.Thread(target=read, args=("socket", socket_messages(site)))]
        for thread in threads:
            thread.start()
        await until(
            lambda: len(received["events"]) > 1 < len(received["socket"]),
            "both streams have started",
        )
        for step in range(5):
            await site.peer.place(limit("sell", 100 + step, 2))
        threads.append(threading.Thread(target=read, args=("late", site.events())))
        threads[-1].start()
        await until(lambda: len(received["late"]) > 1, "the late stream has started")
        await site.peer.place(limit("sell", 99, 2))
        book = (await site.ask("/api/book?market=ONE"))[1]

        def all_is_final() -> bool:
            orders = [reader_of(messages).orders.values() for messages in received.values()]
            return all([order["final"] for order in own] == [True] * 6 for own in orders)

        await until(all_is_final, "all readers see all orders as final")
    for thread in threads:
        await trio.to_thread.run_sync(thread.join, 20)
        assert not thread.is_alive()
    for messages in received.values():
        assert messages[0]["type"] == "peer"
        assert reader_of(messages).sides == {"bids": {}, "asks": dict(book["asks"])}


@pytest.mark.long
@real_time
async def test_streams_survive_market_listings_and_report_gaps_in_history() -> None:
    network, streams = gb.MemoryNetwork(), ([], [])

    def of_type(kind: str, messages: list[Any]) -> list[Any]:
        return [message for message in messages if message["type"] == kind]

    async def until_both(what: str, holds: Callable[[list[Any]], object]) -> None:
        await until(lambda: all(map(holds, streams)), what)

    async with (
        gb.open_peers(CO_OP, 2, witnesses=1, network=network) as (witness, peer),
        web.serve(peer, port=0, token="secret") as link,
    ):
        site = Site(peer, urlsplit(link).port)
        order_id = str((await peer.place(tea("buy", "10.00", 5))).order.order_id)
        sources = site.events("market=TEA"), socket_messages(site, "market=TEA")
        threads = [
            threading.Thread(target=messages.extend, args=[source])
            for messages, source in zip(streams, sources, strict=True)
        ]
        for thread in threads:
            thread.start()
        await until_both("both streams have started", partial(of_type, "snapshot"))

        await witness.submit(tea("sell", "10.00", 1))
        await witness.approve(gb.ListMarket(gb.Market("RUM")))
        await witness.approve(gb.ListMarket(FINER_TEA))
        await until(lambda: witness.genesis.market("TEA") == FINER_TEA, "the units are finer")
        await witness.place(tea("sell", "9.995", "0.5"))
        markets = [
            {"market": "TEA", "tick_size": "0.001", "lot_size": "0.5"},
            {"market": "JAM", "tick_size": "1", "lot_size": "1"},
            {"market": "RUM", "tick_size": "1", "lot_size": "1"},
        ]
        await until_both("new markets", lambda got: of_type("peer", got)[-1]["markets"] == markets)
        await until_both(
            "two final trades",
            lambda got: [trade["final"] for trade in reader_of(got).trades.values()] == [True] * 2,
        )
        for messages in streams:
            assert reader_of(messages).sides == {"bids": {"10.000": "3.5"}, "asks": {}}
            assert len(of_type("snapshot", messages)) == 1
        rum = {"market": "RUM", "side": "buy", "price": "7", "quantity": "1", "wait": "final"}
        assert (await site.ask("/api/orders", "POST", rum))[1]["state"] == "open"

        network.partition([peer])
        await witness.place(tea("sell", "10.000", "3.5"))
        await pass_live_checkpoints(witness)
        network.heal()
        await until_both(
            "the order is filled",
            lambda got: reader_of(got).orders.get(order_id, {}).get("state") == "filled",
        )
        _, candles = await site.ask("/api/candles?market=TEA&interval=1d")
        assert sum(candle[5] for candle in candles) == 5, "the ledger has the skipped trade"
    for thread, messages in zip(threads, streams, strict=True):
        await trio.to_thread.run_sync(thread.join, 20)
        assert len(of_type("snapshot", messages)) == 2
        assert reader_of(messages).sides == {"bids": {}, "asks": {}}


def reader_of(messages: list[Any]) -> WebReader:
    """Return a reference implementation of a stream client that has applied these messages."""
    reader = WebReader()
    for message in messages:
        if message["type"] in ("snapshot", "change"):
            reader.read(json.dumps(message))
    return reader


def socket_messages(
    site: Site, query: str = "market=ONE&candles=1s", **headers: str
) -> Iterator[Any]:
    """Yield the stream's messages over a WebSocket, until it is closed."""
    client = WSConnection(ConnectionType.CLIENT)
    target = f"/api/stream?{query}"
    extra = [(name.encode(), value.encode()) for name, value in headers.items()]
    with closing(site.connect()) as connection:
        host = f"127.0.0.1:{site.port}"
        connection.sendall(client.send(Upgrade(host=host, target=target, extra_headers=extra)))
        text = ""
        while data := connection.recv(65_536):
            client.receive_data(data)
            for event in client.events():
                if isinstance(event, TextMessage):
                    text += event.data
                    if event.message_finished:
                        yield json.loads(text)
                        text = ""
                elif isinstance(event, CloseConnection):
                    return
                elif not isinstance(event, AcceptConnection):
                    raise AssertionError(event)


@real_time
async def test_websocket_from_a_foreign_origin_is_refused() -> None:
    async with served_peer() as site:

        def read() -> list[Any]:
            return list(socket_messages(site, origin="https://example.org"))

        with pytest.raises(AssertionError, match="status_code=403"):
            await trio.to_thread.run_sync(read)


# ---------------------------------------------------------------- clients that misbehave

STREAM = b"GET /api/stream?market=ONE HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
SOCKET = STREAM[:-2] + (
    b"Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg==\r\n\r\n"
)
FRAMES = (
    b"\xff",
    b"\x88\x80\0\0\0\0\xff\0",
    b"\x81\x82\0\0\0\0\xff\xfe",
    b"\x81\x05hello",
    b"\x89",
)


def misbehave(site: Site, seed: int) -> None:
    """Connect, send truncated or malformed data, and disconnect, as the seed determines."""
    random = Random(seed)
    with closing(site.connect()) as connection:
        connection.settimeout(0.02)
        first = bytearray(random.choice((STREAM, SOCKET, b"POST /api/orders HTTP/1.1\r\n\r\n")))
        if seed % 3 == 0:
            for _ in range(random.randrange(1, 5)):
                first[random.randrange(len(first))] = random.randrange(256)
        try:
            connection.sendall(first[: random.randrange(len(first))] if seed % 5 == 0 else first)
            if seed % 2:
                connection.recv(4_096)
            for _ in range(random.randrange(4)):
                connection.sendall(random.choice((*FRAMES, random.randbytes(20))))
        except OSError:
            pass  # the server has closed the connection
        if seed % 4 == 0:
            linger = b"\1\0\0\0\0\0\0\0"  # close with a TCP reset
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)


@pytest.mark.long
@real_time
async def test_malformed_clients_disturb_neither_the_peer_nor_other_readers() -> None:
    numbers: list[int] = []

    def read() -> None:
        numbers.extend(event["number"] for event in site.events() if event["type"] == "change")

    async with served_peer() as site:
        reader = threading.Thread(target=read)
        reader.start()
        for seed in range(150):
            await trio.to_thread.run_sync(misbehave, site, seed)
            if seed % 10 == 0:
                await site.peer.submit(limit("sell", 100 + seed, 1))
        assert (await site.ask("/api/peer"))[1]["entries"] == 15
        await until(lambda: len(numbers) > 5, "the reader receives the orders")
    await trio.to_thread.run_sync(reader.join, 20)
    assert numbers == list(range(numbers[0], numbers[0] + len(numbers))), "no change is missing"


@pytest.mark.long
@real_time
async def test_stalled_reader_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(channels, "MAX_QUEUED", 3)

    def read_remaining() -> bytes:
        data = b""
        with suppress(ConnectionResetError):
            while part := stalled.recv(65_536):
                data += part
        return data

    async with served_peer() as site:
        with closing(socket.socket()) as stalled:
            stalled.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            stalled.settimeout(30)
            stalled.connect(("127.0.0.1", site.port))
            stalled.sendall(STREAM)
            await trio.to_thread.run_sync(stalled.recv, 100)  # the stream has started
            for step in range(12):  # each message is about 90 kB
                await site.peer.submit([limit("sell", 100 + step, 2)] * 256)
                await trio.sleep(0.12)
            data = await trio.to_thread.run_sync(read_remaining)
        assert b'"snapshot"' in data
        assert not data.endswith(b"0\r\n\r\n"), "the stream was cut off"


@real_time
async def test_failed_server_restarts_while_the_peer_keeps_trading(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    serve, failures = server.Server.serve, iter([RuntimeError("out of luck"), SystemExit(3)])

    async def fail_at_first(self: Any, sockets: Any) -> None:
        for failure in failures:
            for listener in sockets:
                listener.close()
            raise failure
        await serve(self, sockets)

    monkeypatch.setattr(server.Server, "serve", fail_at_first)
    monkeypatch.setattr(server, "RESTART_S", 0.01)
    async with served_peer() as site:
        await site.peer.submit(limit())
        assert (await site.ask("/api/peer"))[1]["entries"] == 1
    assert caplog.text.count("the peer keeps trading") == 2
    assert "out of luck" in caplog.text


@pytest.mark.long
@real_time
async def test_idle_connections_over_the_limit_do_not_lock_out_other_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(connections, "MAX_CONNECTIONS", 8)
    monkeypatch.setattr(connections, "REQUEST_S", 0.2)
    async with served_peer() as site:
        idle = [site.connect() for _ in range(12)]
        await trio.sleep(0.5)
        assert (await site.ask("/api/peer"))[0] == 200
        for connection in idle:
            connection.close()


# ---------------------------------------------------------------- the examples

EXPECTED_OUTPUT = ["the order is open", "the best bid is 7", "and it is final"]
ITEMS = gb.Genesis("web", [gb.Market("ITEM/*", family=True)])
ODD_SYMBOL = 'ITEM/a+b#1&c=%41"\\n$d'
"""Has the characters that are special in a URL, in JSON or in a shell."""


@pytest.mark.long
@real_time
@pytest.mark.parametrize("program", ["client.mjs", "client.py"])
async def test_example_clients_place_an_order_and_follow_it(program: str) -> None:
    runner = sys.executable if program.endswith(".py") else shutil.which("node")
    if runner is None:
        pytest.skip("needs node")
    async with served_peer(ITEMS) as site:
        command = [runner, str(WEB_EXAMPLES / program), f"http://127.0.0.1:{site.port}"]
        ended = await trio.run_process([*command, "secret", ODD_SYMBOL, "7"], capture_stdout=True)
    assert ended.stdout.decode().splitlines() == EXPECTED_OUTPUT


@real_time
async def test_curl_places_an_order_and_follows_the_market() -> None:
    if shutil.which("curl") is None:
        pytest.skip("needs curl")
    async with served_peer(ITEMS) as site, trio.open_nursery() as nursery:
        command = ["sh", str(WEB_EXAMPLES / "client.sh"), f"http://127.0.0.1:{site.port}"]
        command += ["secret", ODD_SYMBOL, "7"]
        start = partial(trio.run_process, command, stdout=subprocess.PIPE, check=False)
        process = await nursery.start(start)
        text = b""
        while not (snapshot := re.search(rb'data: (.*"snapshot".*)\n', text)):
            text += await process.stdout.receive_some()
        nursery.cancel_scope.cancel()
    placed = json.loads(text.splitlines()[0])
    assert (placed["state"], placed["final"]) == ("open", True)
    assert placed["market"] == json.loads(snapshot[1])["market"] == ODD_SYMBOL
