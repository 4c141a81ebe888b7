"""The HTTP API as clients see it: the status of each request, and the keys and types of the JSON.

It covers the routes of ``services.web``, their errors, the messages of the stream, and ``/health``.
The servers have their own threads, so this runs in real time, on the loopback interface.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import Any

import httpx
import trio
from compatibility.programs.metrics import is_measured
from compatibility.programs.printed import keys
from compatibility.released.write import IDS, KEYS, LONG, MARKETS, OPEN, limit
from support.trio_peers import until
from wsproto import ConnectionType, WSConnection
from wsproto.events import Request, TextMessage

import gossipbook as gb
from gossipbook.services import metrics, web

FUNDED = gb.Market("LOTS", funds={None: gb.Funds(5, 500), IDS["bob"]: gb.Funds(1)}, closes=LONG)
MEMBERS = {name: IDS[name] for name in ("alice", "bob")}
GENESIS = gb.Genesis("http", [*MARKETS, FUNDED], MEMBERS, witnesses=list(MEMBERS.values()))
ORDER = {"market": "BTC-USD", "side": "sell", "price": "100", "quantity": "5"}
STREAM = "/api/stream?market=BTC-USD&candles=1s"
TOKEN = "secret"

Message = dict[str, Any]
Described = dict[str, dict[str, Any]]
"""For each request or stream message: its JSON ``keys`` and, for a request, its HTTP ``status`` and
``error`` name.
"""


def http_api() -> Described:
    """Send every kind of request, and describe the responses."""
    described = Described()

    async def main() -> None:
        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:  # they mostly wait, so they overlap
                for scenario in (_two_witnesses, _busted_trade, _cannot_sign, _refused_orders):
                    nursery.start_soon(scenario, described)
                nursery.start_soon(_family, described)

    trio.run(main)
    return dict(sorted(described.items()))


class Client:
    """Sends requests to one server, and describes each response in ``described``."""

    def __init__(self, http: httpx.AsyncClient, described: Described) -> None:
        self.http = http
        self.described = described

    async def send(self, route: str, case: str = "", *, order_id: str = "", **options: Any) -> Any:
        """Send ``route``, such as "GET /api/orders?id={id}", and return the response's JSON."""
        method, path = route.format(id=order_id).split()
        response = await self.http.request(method, path, **options)
        body = response.json()
        description = {"status": response.status_code, "keys": keys([body])}
        # The name of status 413 comes from the standard library, and changed in Python 3.13.
        if "error" in body and response.status_code != 413:
            description["error"] = body["error"]
        self.described[f"{route} ({case})" if case else route] = description
        return body


@asynccontextmanager
async def _client(url: str, described: Described) -> AsyncIterator[Client]:
    headers = {"authorization": f"Bearer {TOKEN}"}
    base_url = url.partition("#")[0]
    async with httpx.AsyncClient(
        base_url=base_url, headers=headers, trust_env=False, timeout=None
    ) as http:
        yield Client(http, described)


@asynccontextmanager
async def _served(peer: gb.Peer, described: Described) -> AsyncIterator[Client]:
    async with web.serve(peer, port=0, token=TOKEN) as link, _client(link, described) as client:
        yield client


@asynccontextmanager
async def _linked(
    genesis: gb.Genesis, network: gb.MemoryNetwork
) -> AsyncIterator[tuple[gb.Peer, gb.Peer]]:
    to_alice, to_bob = network.transport("alice"), network.transport("bob")
    async with (
        gb.open_peer(genesis, KEYS["alice"], transport=to_alice, alone=True) as alice,
        gb.open_peer(genesis, KEYS["bob"], transport=to_bob, alone=True) as bob,
    ):
        bob.join("alice")
        await until(lambda: any(map(is_measured, alice.links())), "the link is measured")
        yield alice, bob


async def _two_witnesses(described: Described) -> None:
    async with (
        _linked(GENESIS, gb.MemoryNetwork()) as (alice, bob),
        _served(alice, described) as client,
    ):
        await _orders(client)
        await _market_data(client)
        await _settlement(client)
        await _terms(client)
        await _batch(client)
        await _request_fields(client)
        await _errors(client)
        await _health(alice, "healthy", described)
        await _websocket(client)
        async with _event_stream(client, "event stream") as messages:
            await alice.submit(limit("buy", "100", "6"))
            await _until_received(messages, "change", "final")
            for witness in (alice, bob):
                await witness.approve(gb.Admit(IDS["carol"], witness=False))
            await _until_received(messages, "event")


async def _busted_trade(described: Described) -> None:
    """Describe the stream while a trade is rolled back. No witness can finalize it first."""
    network = gb.MemoryNetwork()
    async with (
        _linked(OPEN, network) as (alice, bob),
        _served(alice, described) as client,
        _event_stream(client, "event stream with a rollback") as messages,
    ):
        await alice.submit(limit("sell", "100", "5"))
        await gb.wait_until_equal([alice, bob])
        await _until_received(messages, "change", "asks")
        network.partition(["alice"], ["bob"])
        await bob.submit(limit("buy", "100", "5"))
        await trio.sleep(0.1)  # so that Alice's order is the later one
        await alice.submit(limit("buy", "100", "5"))
        await _until_received(messages, "change", "trades")
        network.heal()
        await _until_received(messages, "change", "busted")
        await client.send("GET /api/ledger?market=BTC-USD", "no witnesses")


async def _family(described: Described) -> None:
    slots = gb.Market("CPU/*", every=timedelta(days=1), ahead=2)
    genesis = GENESIS.changed(markets=[slots], witnesses=[IDS["alice"]])
    async with (
        gb.open_peer(genesis, KEYS["alice"], alone=True) as alice,
        _served(alice, described) as client,
    ):
        order = ORDER | {"market": slots.slot(alice.now(), 1), "ref": "job-17", "wait": "final"}
        await client.http.post("/api/orders", json=order | {"side": "buy", "quantity": "9"})
        await client.send("POST /api/orders", "in a slot", json=order | {"client_id": 1})
        await client.send("GET /api/market?market=CPU/*")
        await client.send("GET /api/symbols?market=CPU/*")
        await client.send("GET /api/book?market=CPU/*")
        await client.send("GET /api/final_fills?limit=5")
        await client.send("GET /api/last_client_id")


async def _orders(client: Client) -> None:
    optional = {"type": "limit", "post_only": True, "expires_s": 600, "client_id": "7"}
    placed = await client.send("POST /api/orders", json=ORDER | optional | {"wait": "final"})
    taker = {"market": "BTC-USD", "side": "buy", "quantity": 1}
    await client.send("POST /api/orders", "market order", json=taker | {"type": "market"})
    unfilled = taker | {"price": 90, "time_in_force": "ioc", "client_id": 9}
    await client.send("POST /api/orders", "cancelled", json=unfilled)

    order_id = placed["id"]
    await client.send("GET /api/orders")
    await client.send("GET /api/orders?market=BTC-USD")
    await client.send("GET /api/orders?client_id=7")
    await client.send("GET /api/orders?id={id}", order_id=order_id)
    change = {"price": "101", "quantity": "3", "expires_s": 60}
    await client.send("PATCH /api/orders?id={id}", order_id=order_id, json=change)
    await client.send("PATCH /api/orders?id={id}", "less", order_id=order_id, json={"reduce_by": 1})
    await client.send("DELETE /api/orders?id={id}", order_id=order_id)
    await client.send("DELETE /api/orders?id={id}", "refused", order_id=order_id)
    await client.http.post("/api/orders", json=ORDER)
    await client.send("DELETE /api/orders?market=BTC-USD")


async def _market_data(client: Client) -> None:
    await client.http.post("/api/orders", json=ORDER)
    bid = ORDER | {"side": "buy", "price": "90", "wait": "final"}
    await client.http.post("/api/orders", json=bid)
    await client.send("GET /api/peer")
    await client.send("GET /api/token")
    await client.send("GET /api/book?market=BTC-USD&levels=5")
    await client.send("GET /api/trades?market=BTC-USD&last=5&final=true")
    await client.send("GET /api/candles?market=BTC-USD&interval=1m&last=5")


async def _settlement(client: Client) -> None:
    await client.send("GET /api/orders?closed=true&market=BTC-USD&last=5")
    await client.send("GET /api/position")
    await client.send("GET /api/position?market=BTC-USD&author=alice&final=true")
    await client.send("GET /api/fills?market=BTC-USD&since=0&limit=5")
    await client.send("GET /api/ledger?market=BTC-USD&last=5&author=alice")
    await client.send("GET /api/ledger?market=BTC-USD&after=2000-01-01T00:00:00Z")


async def _terms(client: Client) -> None:
    await client.send("GET /api/market?market=LOTS")
    await client.send("GET /api/available?market=LOTS&author=bob&final=true")
    await client.send("GET /api/available?market=BTC-USD")
    await client.send("GET /api/exposure?market=LOTS")
    uncovered = ORDER | {"market": "LOTS", "quantity": "6"}
    await client.send("POST /api/orders", "insufficient funds", json=uncovered)


async def _batch(client: Client) -> None:
    order_id = (await client.http.post("/api/orders", json=ORDER)).json()["id"]
    commands = [
        {"action": "replace", "id": order_id, "price": "102"},
        {"action": "cancel", "id": order_id},
        {"action": "place", **ORDER, "price": "103"},
    ]
    await client.send("POST /api/batch", json={"commands": commands, "client_id": "20"})


async def _request_fields(client: Client) -> None:
    """Describe the query parameters and body fields that the OpenAPI document offers."""
    response = await client.http.get("/api/openapi.json")
    client.described["GET /api/openapi.json"] = {"status": response.status_code, "keys": {}}
    document = response.json()
    schemas = document["components"]["schemas"]
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            fields = {parameter["name"]: "parameter" for parameter in operation["parameters"]}
            if body := operation.get("requestBody"):
                name = body["content"]["application/json"]["schema"]["$ref"].rpartition("/")[2]
                fields |= dict.fromkeys(schemas[name]["properties"], "field")
            client.described[f"request: {method.upper()} {path}"] = {"keys": fields}


async def _errors(client: Client) -> None:
    post = "POST /api/orders"
    await client.send(post, "unknown field", json=ORDER | {"prise": "1"})
    await client.send(post, "price off the tick", json=ORDER | {"price": "100.001"})
    await client.send(post, "wrong token", json=ORDER, headers={"authorization": "Bearer wrong"})
    await client.send(post, "other origin", json=ORDER, headers={"origin": "http://site.invalid"})
    await client.send(post, "body too large", content=b" " * 65_537)
    await client.send("GET /api/book", "no market")
    await client.send("GET /api/book?market=UNKNOWN")
    await client.send("GET /api/stream?market=UNKNOWN")
    unknown_id = str(gb.OrderId("BTC-USD", IDS["bob"], 99, 0))
    await client.send("GET /api/orders?id={id}", "unknown order", order_id=unknown_id)
    await client.send("GET /api/unknown")
    await client.send("PUT /api/orders")


async def _cannot_sign(described: Described) -> None:
    """Describe the responses of a peer whose log head is unconfirmed, then of a closed one."""
    transport = gb.MemoryNetwork().transport("alice")
    async with gb.open_peer(GENESIS, KEYS["alice"], transport=transport, bootstrap=["bob"]) as peer:
        await _health(peer, "unhealthy", described)
        async with _served(peer, described) as client:
            await client.send("GET /api/peer", "cannot sign")
    async with _served(peer, described) as client:
        await client.send("POST /api/orders", "peer closed", json=ORDER)


async def _refused_orders(described: Described) -> None:
    """Describe the responses to valid orders that the peer does not sign."""
    genesis, store = GENESIS.changed(witnesses=[IDS["alice"]], checkpoint_every=4), gb.MemoryStore()
    async with (
        gb.open_peer(genesis, KEYS["alice"], store=store, alone=True) as alice,
        _served(alice, described) as client,
    ):
        for client_id in range(10, 14):  # enough checkpoints to prune the first calls
            unfilled = limit("buy", "90", "1", time_in_force="ioc")
            await alice.place([unfilled] * genesis.checkpoint_every, client_id=client_id)
        await client.send("POST /api/orders", "client_id too old", json=ORDER | {"client_id": 1})
        store.failing = True
        await client.send("POST /api/orders", "disk full", json=ORDER)
        store.failing = False
    async with (
        gb.open_peer(genesis, KEYS["erin"], alone=True) as outsider,
        _served(outsider, described) as client,
    ):
        await client.send("POST /api/orders", "not a member", json=ORDER)


async def _health(peer: gb.Peer, case: str, described: Described) -> None:
    async with (
        metrics.serve(peer, "127.0.0.1", 0) as address,
        _client(f"http://{address}", described) as client,
    ):
        await client.send("GET /health", case)


# ------------------------------------------------------------------ the stream


@asynccontextmanager
async def _event_stream(client: Client, name: str) -> AsyncIterator[list[Message]]:
    """Collect server-sent events during the ``with`` block, and describe them under ``name``."""
    messages = list[Message]()

    async def read() -> None:
        async with client.http.stream("GET", STREAM) as response:
            client.described[f"GET {STREAM}"] = {"status": response.status_code, "keys": {}}
            async for line in response.aiter_lines():
                if line.startswith("data: "):
                    message = json.loads(line.removeprefix("data: "))
                    messages.append(message)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await _until_received(messages, "peer")
        await _until_received(messages, "snapshot")
        yield messages
        nursery.cancel_scope.cancel()
    _describe_messages(name, messages, client.described)


async def _until_received(messages: list[Message], kind: str, key: str = "type") -> None:
    await until(
        lambda: any(message["type"] == kind and key in message for message in messages),
        f"a message of type {kind!r} with the key {key!r}",
    )


async def _websocket(client: Client) -> None:
    """Describe the messages with which the stream begins over a WebSocket."""
    host, port = client.http.base_url.host, client.http.base_url.port
    connection, messages, text = WSConnection(ConnectionType.CLIENT), list[Message](), ""
    async with await trio.open_tcp_stream(host, port) as stream:
        request = Request(f"{host}:{port}", f"{STREAM}&token={TOKEN}")
        await stream.send_all(connection.send(request))
        while not {"peer", "snapshot"} <= {message["type"] for message in messages}:
            data = await stream.receive_some()
            assert data, "the server closed the WebSocket"
            connection.receive_data(data)
            for event in connection.events():
                if isinstance(event, TextMessage):
                    text += event.data
                    if event.message_finished:
                        messages.append(json.loads(text))
                        text = ""
    first = [message for message in messages if message["type"] in ("peer", "snapshot")]
    _describe_messages("WebSocket", first, client.described)


def _describe_messages(source: str, messages: list[Message], described: Described) -> None:
    for kind in sorted({message["type"] for message in messages}):
        of_kind = [message for message in messages if message["type"] == kind]
        described[f"{source}: {kind}"] = {"keys": keys(of_kind)}
