"""The HTTP API in a network without witnesses: every route works, or names the one that does."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
import trio
from support.co_op import tea
from support.several_logs import ANN, opening
from support.trio_peers import keypair, linked_peers, until
from support.virtual_time import real_time
from support.web_client import api_of

import gossipbook as gb

pytest.importorskip("gossipbook.services.web", reason="needs gossipbook[web]")

from support.web_client import ApiClient

pytestmark = [pytest.mark.long, pytest.mark.trio]

MEMBERS = {name: keypair(number).peer_id for number, name in enumerate(["ann", "bob"], 1)}
GENESIS = gb.Genesis("shop", [gb.Market("TEA")], MEMBERS, witnesses=[])
BID = {"market": "TEA", "side": "buy", "price": "5", "quantity": "3"}


@asynccontextmanager
async def shop() -> AsyncIterator[tuple[gb.Peer, gb.Peer, ApiClient]]:
    """Yield Ann, Bob, and Ann's API."""
    async with linked_peers(2, genesis=GENESIS) as (ann, bob), api_of(ann) as api:
        yield ann, bob, api


async def test_own_trades_are_tentative_and_name_the_counterparty() -> None:
    async with shop() as (ann, bob, api):
        await ann.submit([tea("buy", 5, 1), tea("buy", 4, 2)])
        await gb.wait_until_equal([ann, bob])
        await bob.submit([tea("sell", 4, 3), tea("sell", 9, 7), tea("buy", 9, 7)])
        await gb.wait_until_equal([ann, bob])

        async def read(query: str) -> list[tuple[object, ...]]:
            trades = await api.ok(f"GET /api/trades?market=TEA&{query}")
            return [(it["quantity"], it["final"], it.get("counterparty_name")) for it in trades]

        assert await read("own=true") == [("1", False, "bob"), ("2", False, "bob")]
        assert await read("own=true&last=1") == [("2", False, "bob")]
        assert await read("own=false&last=1") == [("7", False, None)]


@pytest.mark.parametrize(
    ("route", "remedy"),
    [
        ("GET /api/fills?market=TEA", "/api/trades?own=true"),
        ("GET /api/ledger?market=TEA&since=0", "/api/trades?own=true"),
        ("GET /api/exposure?market=TEA", "/api/position and the open orders of /api/orders"),
        ("GET /api/position?market=TEA&final=true", "leave out final"),
        ("GET /api/trades?market=TEA&own=true&final=true", "leave out final"),
        ("GET /api/available?market=TEA&final=true", "leave out final"),
    ],
)
async def test_read_that_needs_finality_names_its_replacement(route: str, remedy: str) -> None:
    async with shop() as (_, _, api):
        reply = await api.request(route)
        assert reply.error == (400, "NoFinality") and remedy in reply.json["message"]


async def test_orders_are_amended_and_cancelled_but_never_awaited() -> None:
    async with shop() as (ann, _, api):
        order_id = (await api.ok("POST /api/orders", BID))["id"]
        url, wait = f"/api/orders?id={order_id}", {"wait": "final"}
        batch = {"commands": [{"action": "cancel", "id": order_id}, {"action": "place", **BID}]}
        for route, body in [
            (f"PATCH {url}", {"price": "6"} | wait),
            (f"DELETE {url}&wait=final", None),
            ("POST /api/batch", batch | wait),
        ]:
            reply = await api.request(route, body)
            assert reply.error == (400, "NoFinality") and "without wait" in reply.json["message"]
        assert ann.entry_count == 1

        amended = await api.ok(f"PATCH {url}", {"price": "6", "reduce_by": "1"})
        assert (amended["price"], amended["remaining"], amended["final"]) == ("6", "2", False)
        old, new = (await api.ok("POST /api/batch", batch))["orders"]
        assert (old["state"], new["state"]) == ("cancelled", "open")
        assert (await api.ok(f"DELETE /api/orders?id={new['id']}"))["state"] == "cancelled"
        await api.ok("POST /api/orders", BID)
        assert len(await api.ok("DELETE /api/orders?market=TEA")) == 1
        assert await api.ok("GET /api/orders") == []


@pytest.mark.parametrize("end", [None, "cancel", KeyboardInterrupt, SystemExit])
async def test_peer_that_is_stopped_on_purpose_is_not_unreachable(end: Any) -> None:
    genesis, network = gb.Genesis("open", [gb.Market("TEA")]), gb.MemoryNetwork()
    async with linked_peers(1, genesis=genesis, network=network) as (ann,), api_of(ann) as api:
        options = {"transport": network.transport("guest"), "bootstrap": [ann.address]}
        with suppress(KeyboardInterrupt, SystemExit), trio.CancelScope() as scope:
            async with gb.open_peer(genesis, keypair(2), **options):
                await until(ann.peers, "the guest has linked")
                if end == "cancel":
                    scope.cancel()
                    await trio.sleep_forever()
                elif end:
                    raise end
        await until(lambda: not ann.peers(), "the guest has left")
        await trio.sleep(0.1)
        assert not ann.running.address_book._table.by_peer[keypair(2).peer_id].is_present
        assert (await api.ok("GET /api/peer"))["unreachable"] == []


@real_time
async def test_order_of_a_further_log_is_cancelled_by_the_text_of_its_id() -> None:
    def exact_in_javascript(digits: str) -> int:
        assert abs(int(digits)) <= 2**53
        return int(digits)

    async with opening(gb.MemoryNetwork(), ANN, "ann") as ann, api_of(ann) as api:
        request = {"market": "TEA", "side": "buy", "price": 1, "quantity": 1}
        order = await api.ok("POST /api/orders", request)
        assert order["number"] == "1" and gb.OrderId.parse(order["id"]).seq > 2**53
        await api.ok("POST /api/orders", request | {"side": "sell", "price": 2})
        await api.ok("POST /api/orders", request | {"price": 2})
        for path in "peer", "orders", "orders?closed=true", "trades?market=TEA", "book?market=TEA":
            json.loads(json.dumps(await api.ok(f"GET /api/{path}")), parse_int=exact_in_javascript)
        assert (await api.ok(f"DELETE /api/orders?id={order['id']}"))["state"] == "cancelled"
