"""Position, fills, old trades and closed orders over HTTP."""

from datetime import timedelta
from typing import Any

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, TEA, pass_live_checkpoints, tea
from support.scenario import GENESIS, limit
from support.trio_peers import keypair, until
from support.virtual_time import real_time
from support.web_client import ApiClient, api_of

import gossipbook as gb

pytestmark = real_time

FILLS = "GET /api/fills?market=TEA"


async def trade(buyer: gb.Peer, seller: gb.Peer, quantity: int, price: str = "10.00") -> None:
    await seller.place(tea("sell", price, quantity))
    await buyer.place(tea("buy", price, quantity))


async def until_final(peer: gb.Peer, count: int) -> None:
    await until(lambda: peer.statistics().final_trades == count, f"{count} trades are final")


async def read_pages(api: ApiClient, cursor: int, limit: int) -> list[list[str]]:
    """Read all pages of fills from a cursor, and return the signed quantities on each page."""
    pages = []
    while (page := await api.ok(f"{FILLS}&since={cursor}&limit={limit}"))["fills"]:
        pages.append(signed(page))
        cursor = page["next"]
    return pages


def signed(page: Any) -> list[str]:
    return [{"buy": "+", "sell": "-"}[fill["side"]] + fill["quantity"] for fill in page["fills"]]


@pytest.mark.long
async def test_routes_for_fills_position_and_ledger_agree_on_the_trades() -> None:
    async with gb.open_peers(CO_OP, 2, witnesses=1) as (alice, bob), api_of(alice) as api:
        alice.names |= {alice.peer_id: "alice", bob.peer_id: "bob"}
        await trade(alice, bob, 2)
        await trade(bob, bob, 9)
        await trade(alice, alice, 1, "11.00")
        await trade(bob, alice, 5, "10.30")
        await trade(bob, bob, 8)
        await until_final(alice, 5)
        first = alice.trades("TEA")[0]

        assert await read_pages(api, 0, limit=1) == [["+2"], ["+1", "-1"], ["-5"]]
        page = await api.ok(FILLS)
        assert page["fills"][0] == {
            "trade_id": first.id,
            "order_id": f"TEA/{alice.peer_id.hex()}/0/0",
            "market": "TEA",
            "time": first.time.isoformat(timespec="milliseconds"),
            "side": "buy",
            "price": "10.00",
            "quantity": "2",
            "role": "taker",
            "counterparty": bob.peer_id.hex(),
            "counterparty_name": "bob",
            "ref": None,
            "other_ref": None,
            "number": 0,
        }
        others = [(fill["role"], fill["counterparty_name"]) for fill in page["fills"][1:]]
        assert others == [("taker", "alice"), ("maker", "alice"), ("maker", "bob")]
        assert page["next"] == 5
        assert await api.ok(f"{FILLS}&since=4") == {"fills": [], "next": 5}
        assert await api.ok(f"{FILLS}&since=70") == {"fills": [], "next": 70}
        assert signed(await api.ok(f"{FILLS}&author=bob&since=3")) == ["+5", "+8", "-8"]
        assert signed(await api.ok(f"{FILLS}&last=2")) == ["+1", "-1", "-5"]
        assert await api.ok(f"{FILLS}&last=50") == page
        assert signed(await api.ok(f"{FILLS}&before=2000-01-01T00:00:00Z")) == []
        for time in (
            "2000-01-01T00:00:00Z",
            "2000-01-01T00:00:00.000+00:00",
            "2000-01-01+00:00+UTC",
        ):
            assert await api.ok(f"{FILLS}&after={time}") == page

        position = await api.ok("GET /api/position?market=TEA&final=true")
        assert position == {
            "market": "TEA",
            "peer_id": alice.peer_id.hex(),
            "name": "alice",
            "quantity": "-3",
            "cash": "31.50",
            "bought": "3",
            "sold": "6",
            "spent": "31.00",
            "received": "62.50",
            "final": True,
            "next": 5,
            "average_buy_price": "10.33333333333333333333333333",
            "average_sell_price": "10.41666666666666666666666667",
        }
        all_markets = await api.ok("GET /api/position?author=bob")
        summary = [(found["market"], found["quantity"], found["next"]) for found in all_markets]
        assert summary == [("TEA", "3", None), ("JAM", "0", None)]

        ledger = await api.ok("GET /api/ledger?market=TEA&since=1&limit=3")
        recent = await api.ok("GET /api/trades?market=TEA")
        numbered = [trade | {"number": number} for number, trade in enumerate(recent)]
        assert ledger == {"trades": numbered[1:4], "next": 4, "first": 0}


async def test_tentative_trade_is_in_neither_the_fills_nor_the_final_position() -> None:
    stalled = gb.Genesis("stalled", [TEA], witnesses=[keypair(9).peer_id])
    async with gb.open_peer(stalled, keypair(1)) as peer, api_of(peer) as api:
        await peer.submit([tea("sell", "1.00", 4), tea("buy", "1.00", 4)])
        assert (await api.ok("GET /api/position?market=TEA"))["bought"] == "4"
        final = await api.ok("GET /api/position?market=TEA&final=true")
        assert (final["bought"], final["next"]) == ("0", 0)
        assert (await api.request(FILLS)).error == (503, "HistoryUnavailable")  # it has no link


@pytest.mark.long
async def test_pagination_cursor_survives_pruning_and_a_market_change() -> None:
    network = gb.MemoryNetwork()
    async with (
        gb.open_peers(CO_OP, 2, witnesses=1, network=network) as (witness, peer),
        api_of(peer) as api,
    ):
        await trade(peer, witness, 1)
        await peer.place(tea("buy", "10.00", 6))
        start = await api.ok("GET /api/position?market=TEA&final=true")
        assert (start["quantity"], start["next"]) == ("1", 1)

        network.partition([peer])
        await witness.place(tea("sell", "10.00", 2))
        await witness.approve(gb.ListMarket(FINER_TEA))
        await until(lambda: witness.genesis.market("TEA") == FINER_TEA, "the units are finer")
        await witness.place(tea("sell", "10.000", "3.5"))
        await pass_live_checkpoints(witness)
        network.heal()
        with trio.fail_after(60):
            await gb.wait_until_equal([witness, peer])
            await peer.wait_until_caught_up()

        assert await api.ok("GET /api/trades?market=TEA") == [], "they were pruned"
        assert await read_pages(api, start["next"], limit=1) == [["+2"], ["+3.5"]]
        end = await api.ok("GET /api/position?market=TEA&final=true")
        assert (end["quantity"], end["next"]) == ("6.5", 3)


@pytest.mark.long
async def test_missing_ledger_block_gives_an_error_instead_of_a_shorter_page(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def no_peer_has_it(reference: object) -> None:
        return None

    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        await trade(peer, peer, 1)
        await pass_live_checkpoints(peer)
        await trade(peer, peer, 2)
        monkeypatch.setattr(peer._driver.ledger, "load", no_peer_has_it)
        for route in (FILLS, f"{FILLS}&last=2", "GET /api/ledger?market=TEA&since=0"):
            reply = await api.request(route)
            assert reply.error == (503, "HistoryUnavailable")
            assert "since=1" in reply.json["message"]
        assert signed(await api.ok(f"{FILLS}&since=1")) == ["+2", "-2"]
        monkeypatch.undo()
        assert signed(await api.ok(FILLS)) == ["+1", "-1", "+2", "-2"]


async def test_unavailable_history_gives_status_410_or_503(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        after_upgrade = peer.replica.queries.ledger("TEA")._replace(first=7, first_position=20)
        monkeypatch.setattr(peer.replica.queries, "ledger", lambda symbol: after_upgrade)
        reply = await api.request(f"{FILLS}&since=6")
        assert reply.error == (410, "HistoryForgotten") and "since=7" in reply.json["message"]
        assert reply.json["since"] == 7
        assert await api.ok("GET /api/ledger?market=TEA") == {"trades": [], "next": 7, "first": 7}

        monkeypatch.setattr(peer.replica.pruned_history, "is_certified", False)
        assert (await api.request("GET /api/position")).error == (503, "PositionUnknown")


async def test_network_without_witnesses_has_positions_but_no_final_fills() -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer, api_of(peer) as api:
        await peer.submit([limit("sell", 7, 3), limit("buy", 7, 3)])
        assert (await api.ok("GET /api/position?market=ONE"))["spent"] == "21"
        for query in ("fills?market=ONE", "ledger?market=ONE", "position?final=true"):
            reply = await api.request(f"GET /api/{query}")
            assert reply.error == (400, "NoFinality") and "no witnesses" in reply.json["message"]


async def test_closed_orders_are_listed_by_market_oldest_first() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        await trade(peer, peer, 1)
        await peer.place(gb.LimitOrder("JAM", "buy", price=1, quantity=1, time_in_force="fok"))
        await peer.place(gb.MarketOrder("TEA", "buy", quantity=1))
        await peer.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1, expires=timedelta(1)))

        async def states(query: str) -> list[str]:
            return [order["state"] for order in await api.ok(f"GET /api/orders?{query}")]

        assert sorted(await states("closed=true")) == ["cancelled", "filled", "filled", "rejected"]
        assert await states("closed=true&market=TEA&last=2") == ["filled", "cancelled"]
        assert await states("closed=false") == ["open"]
