"""Funds and trading hours in the HTTP API: its routes, and the messages of its stream."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from time import time
from typing import Any

import httpx
import pytest
import trio
from support.co_op import pass_checkpoints, tea
from support.trio_peers import at_address, keypair, linked_peers, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.log.seal import LEVEL
from gossipbook.peer import inspection
from gossipbook.services import web
from gossipbook.services.web.feed import MarketFeed
from gossipbook.services.web.subjects import PeerSubject, describe
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

KEYS = [keypair(number) for number in (1, 2, 3)]
ALICE, BOB, CAROL = [key.peer_id for key in KEYS]
FUNDED = gb.Market("TEA", funds=gb.Funds(5, 500))
ORDER = {"market": "TEA", "side": "buy", "price": "100", "quantity": "2"}


def network_of(market: gb.Market) -> gb.Genesis:
    """Return a genesis with this market and a second one that has no funds or trading hours. Alice
    is the only witness.
    """
    members = {"alice": ALICE, "bob": BOB, "carol": CAROL}
    markets = [market, gb.Market("JAM")]
    return gb.Genesis("class", markets, members, witnesses=[ALICE], checkpoint_every=64)


def amounts(quantity: int, cash: int) -> dict[str, str]:
    return {"quantity": str(quantity), "cash": str(cash)}


# ---------------------------------------------------------------- routes


@asynccontextmanager
async def client_of(peer: gb.Peer) -> AsyncIterator[httpx.AsyncClient]:
    headers = {"authorization": "Bearer secret"}
    async with (
        web.serve(peer, port=0, token="secret") as link,
        httpx.AsyncClient(
            base_url=link.partition("#")[0], headers=headers, trust_env=False, timeout=60
        ) as client,
    ):
        yield client


async def get(client: httpx.AsyncClient, path: str) -> Any:
    return (await client.get(path)).raise_for_status().json()


@pytest.mark.long
@real_time
async def test_api_returns_the_exposure_of_an_order_whose_cancel_is_tentative() -> None:
    async with (
        gb.open_peer(network_of(FUNDED), KEYS[1], alone=True) as bob,  # nothing becomes final
        client_of(bob) as client,
    ):
        await bob.submit(gb.LimitOrder(**ORDER))
        await bob.cancel_orders()
        exposure = await get(client, "/api/exposure?market=TEA")
        assert exposure == {"market": "TEA", "buy": "2", "sell": "0"}
        assert (await client.get("/api/exposure?market=RICE")).status_code == 404


@real_time
async def test_api_returns_market_terms_and_each_members_available_funds() -> None:
    funds = {None: gb.Funds(5, 500), CAROL: gb.Funds(cash=7)}
    market = gb.Market("TEA", funds=funds, closes=datetime(2999, 1, 1, tzinfo=UTC))
    async with (
        gb.open_peer(network_of(market), KEYS[1], alone=True) as bob,  # nothing becomes final
        client_of(bob) as client,
    ):
        plain = {"market": "JAM", "tick_size": "1", "lot_size": "1"}
        hours = {"state": "open", "opens": None, "closes": "2999-01-01T00:00:00.000+00:00"}
        summary = plain | hours | {"market": "TEA", "has_funds": True}
        assert (await get(client, "/api/peer"))["markets"] == [summary, plain]
        rows = [{"peer_id": None, **amounts(5, 500)}, {"peer_id": CAROL.hex(), **amounts(0, 7)}]
        rest = {"self_trade": "allow", "funds": rows}
        assert await get(client, "/api/market?market=TEA") == summary | rest
        rest |= {"closes": None, "funds": None, "has_funds": False}
        assert await get(client, "/api/market?market=JAM") == plain | hours | rest

        await client.post("/api/orders", json=ORDER)
        own = {"market": "TEA", "peer_id": BOB.hex(), "name": "bob"}
        assert await get(client, "/api/available?market=TEA") == own | amounts(5, 300)
        assert await get(client, "/api/available?market=TEA&final=true") == own | amounts(5, 500)
        for author in ("Carol", CAROL.hex()):
            other = await get(client, f"/api/available?market=TEA&author={author}")
            assert (other["name"], other["quantity"], other["cash"]) == ("carol", "0", "7")
        unlimited = await get(client, "/api/available?market=JAM")
        assert (unlimited["quantity"], unlimited["cash"]) == (None, None)


@pytest.mark.long
@real_time
async def test_api_shows_that_a_market_is_patient_and_refuses_an_expiry() -> None:
    genesis = network_of(gb.Market("TEA", patient=True))
    async with gb.open_peer(genesis, KEYS[1], alone=True) as bob, client_of(bob) as client:
        tea, jam = (await get(client, "/api/peer"))["markets"]
        assert tea["patient"] is True and "patient" not in jam
        assert (await get(client, "/api/market?market=TEA"))["patient"] is True
        refused = await client.post("/api/orders", json=ORDER | {"expires_s": 60})
        assert refused.status_code == 400 and "TEA is patient" in refused.text
        assert (await client.post("/api/orders", json=ORDER)).json()["state"] == "open"


@pytest.mark.long
@real_time
async def test_rejections_cite_insufficient_funds_or_a_closed_market() -> None:
    async with gb.open_peer(network_of(FUNDED), KEYS[0]) as alice, client_of(alice) as client:

        async def send(method: str, body: object = None, **query: str) -> Any:
            response = await client.request(method, "/api/orders", params=query, json=body)
            return response.raise_for_status().json()

        order_id = (await send("POST", ORDER))["id"]
        large = await send("POST", ORDER | {"quantity": "4"})
        assert (large["state"], large["reason"]) == ("rejected", "insufficient-funds")
        raised = await send("PATCH", {"price": "251"}, id=order_id)
        assert (raised["price"], raised["refused"]) == ("100", "insufficient-funds")

        await alice.approve(gb.ListMarket(gb.Market("TEA", opens=datetime(2999, 1, 1, tzinfo=UTC))))
        await until(lambda: bool(alice.genesis.market("TEA").opens), "the hours have changed")
        early = await send("POST", ORDER)
        assert (early["state"], early["reason"]) == ("rejected", "market-closed")
        assert (await send("PATCH", {"price": "99"}, id=order_id))["refused"] == "market-closed"
        cancelled = await send("DELETE", id=order_id)
        assert (cancelled["state"], cancelled["refused"]) == ("cancelled", None)


@pytest.mark.long
@real_time
async def test_peer_with_a_slow_clock_refuses_orders_with_status_503() -> None:
    genesis, network = network_of(FUNDED), gb.MemoryNetwork()
    options = {"genesis": genesis, "alone": True, "clock": lambda: time() - 90}
    async with (
        linked_peers(2, genesis=genesis, network=network),
        at_address(network, 3, "2", "0", "1", **options) as carol,
        client_of(carol) as client,
    ):
        reason = "behind the other peers'"
        await until(lambda: reason in (carol.submit_obstacle or ""), "clocks are compared")
        response = await client.post("/api/orders", json=ORDER)
        assert (response.status_code, response.json()["error"]) == (503, "ClockError")
        assert reason in (await get(client, "/api/peer"))["obstacle"]
        assert inspection.entry_count(carol) == 0


# ---------------------------------------------------------------- messages about the peer


@virtual_time
async def test_market_state_is_streamed_as_soon_as_it_opens_closes_or_halts() -> None:
    start = datetime.fromtimestamp(VIRTUAL_EPOCH_S, UTC)
    opens, closes = start + timedelta(seconds=2.25), start + timedelta(seconds=4.5)
    first_sent_s: dict[str, float] = {}

    def record(message: Any, is_snapshot: bool) -> None:
        name = message.get("event") or message["markets"][0]["state"]
        first_sent_s.setdefault(name, trio.current_time())

    genesis = network_of(gb.Market("TEA", opens=opens, closes=closes))
    async with gb.open_peer(genesis, KEYS[0]) as alice, trio.open_nursery() as nursery:
        nursery.start_soon(PeerSubject(alice).run, record)
        await trio.sleep_until(6)
        await alice.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert [first_sent_s[state] for state in ("pre-open", "open", "closed")] == [0, 2.25, 4.5]
    assert first_sent_s["halted"] == first_sent_s["NetworkContinued"]


@virtual_time
async def test_peer_status_size_is_independent_of_the_number_of_funded_members() -> None:
    sizes = []
    for keys in ([ALICE], [ALICE, BOB, CAROL]):
        market = gb.Market("TEA", funds=dict.fromkeys(keys, gb.Funds(5, 500)))
        async with gb.open_peer(network_of(market), KEYS[0]) as alice:
            sizes.append(len(json.dumps(describe(alice))))
    assert sizes[0] == sizes[1]


# ---------------------------------------------------------------- messages about a market


class FundsReader:
    """Follows the feed of TEA at one peer of a cluster."""

    def __init__(self, cluster: gb.sim.Cluster, index: int) -> None:
        self._cluster, self._peer = cluster, cluster.peers[index]
        self._feed, self._noted = MarketFeed(self._peer, "TEA", "1s"), len(self._peer.updates)
        self.first = self._feed.snapshot()["available"]

    def sent_after(self, seconds: float) -> Any:
        """Run the cluster for this long, and return the `available` funds in the feed's next
        message, or "unchanged".
        """
        self._cluster.run_for(seconds)
        self._peer.depth("TEA")  # applies pending entries
        for update in self._peer.updates[self._noted :]:
            if update.market == "TEA":
                self._feed.note(update)
        self._noted = len(self._peer.updates)
        return (self._feed.changes() or {}).get("available", "unchanged")


def classroom(market: gb.Market = FUNDED) -> gb.sim.Cluster:
    cluster = gb.sim.Cluster(network_of(market), peers=3, keypairs=KEYS, watched=True)
    cluster.run_for(2)
    return cluster


def test_funds_are_streamed_when_an_order_is_placed_filled_or_expired() -> None:
    cluster = classroom()
    reader = FundsReader(cluster, 1)
    assert reader.first == amounts(5, 500)
    bid = gb.LimitOrder("TEA", "buy", price=100, quantity=3, expires=timedelta(seconds=3))
    cluster.submit(1, bid)
    assert reader.sent_after(0.5) == amounts(5, 200)
    cluster.submit(2, tea("sell", "101", 1))
    assert reader.sent_after(0.5) == "unchanged"
    cluster.submit(2, tea("sell", "100", 1))
    assert reader.sent_after(0.5) == amounts(6, 200)
    assert reader.sent_after(2) == amounts(6, 400)


def test_available_funds_are_streamed_after_a_rollback() -> None:
    cluster = classroom()
    offer = cluster.submit(2, tea("sell", "90", 2))
    cluster.run_for(1)
    reader = FundsReader(cluster, 1)
    cluster.partition([1])
    cluster.submit(2, gb.CancelOrder(offer.order_id))
    cluster.submit(1, gb.MarketOrder("TEA", "buy", quantity=2))
    assert reader.sent_after(1) == amounts(7, 320)
    cluster.heal()
    assert reader.sent_after(5) == amounts(5, 500)


def test_funds_are_streamed_after_a_change_of_funding_or_a_trading_halt() -> None:
    cluster = classroom(gb.Market("TEA"))
    reader = FundsReader(cluster, 1)
    assert reader.first is None
    cluster.peers[1].place(tea("buy", "100", 1))
    for change, expected in (
        (gb.ListMarket(FUNDED), amounts(5, 400)),
        (gb.ListMarket(gb.Market("TEA", funds={BOB: gb.Funds(9, 500)})), amounts(9, 400)),
        (gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)), amounts(9, 500)),
        (gb.ListMarket(gb.Market("TEA"), clear="funds"), None),
    ):
        cluster.approve(0, change)
        assert reader.sent_after(1) == expected


def test_inherited_funds_are_sent_after_a_key_replacement() -> None:
    cluster = classroom()
    cluster.peers[1].place(tea("buy", "50", 1))
    reader = FundsReader(cluster, 1)
    cluster.crash(2)
    cluster.approve(0, gb.Replace(CAROL, BOB))
    assert reader.sent_after(1) == amounts(10, 950)


def test_closed_market_is_read_again_only_after_a_change(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = classroom()
    bob, reads = cluster.peers[1], []
    bob.place(tea("buy", "100", 1))
    cluster.approve(0, gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))
    cluster.run_for(5)
    reader, available = FundsReader(cluster, 1), bob.available
    monkeypatch.setattr(bob, "available", lambda market: reads.append(market) or available(market))
    assert (reader.sent_after(1), reads) == ("unchanged", [])
    cluster.approve(0, gb.ListMarket(gb.Market("TEA", funds=gb.Funds(6, 500))))
    assert reader.sent_after(1) == amounts(6, 500)


def test_late_arriving_trade_updates_the_funds_in_a_closed_market() -> None:
    cluster = classroom()
    closes = time_at(cluster.peers[0].running.local_ms) + timedelta(seconds=2)
    cluster.approve(0, gb.ListMarket(gb.Market("TEA", closes=closes)))
    cluster.peers[1].place(tea("buy", "100", 1))
    reader = FundsReader(cluster, 1)
    cluster.partition([1])
    cluster.submit(2, tea("sell", "100", 1))
    assert reader.sent_after(3) == amounts(5, 500)
    cluster.heal()
    assert reader.sent_after(5) == amounts(6, 400)


@pytest.mark.long
def test_funds_in_a_snapshot_reflect_the_trades_skipped_by_state_sync() -> None:
    cluster = classroom()
    alice, bob, _ = cluster.peers
    bob.place(tea("buy", "100", 2))
    reader = FundsReader(cluster, 1)
    cluster.partition([1])
    alice.place(tea("sell", "100", 2))
    pass_checkpoints(alice)
    cluster.heal()
    assert reader.sent_after(5) == amounts(7, 300)


@pytest.mark.long
@real_time
async def test_cap_and_level_are_reported_and_the_cap_rejects_orders() -> None:
    genesis = network_of(gb.Market("TEA", max_open_orders=1))
    async with gb.open_peer(genesis, KEYS[0], alone=True) as peer, client_of(peer) as client:
        await peer.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        assert "too-many-orders" in (await client.post("/api/orders", json=ORDER)).text
        assert (await client.get("/api/market?market=TEA")).json()["max_open_orders"] == 1
        status = (await client.get("/api/peer")).json()
        assert [market.get("max_open_orders") for market in status["markets"]] == [1, None]
        assert status["protocol_level"] == LEVEL
