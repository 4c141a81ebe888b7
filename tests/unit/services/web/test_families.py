"""Families, references and the feed of final fills over HTTP, and what their streams may cost."""

import asyncio
from contextlib import ExitStack
from datetime import timedelta
from unittest.mock import Mock
from urllib.parse import quote

import pytest
import trio
from starlette.exceptions import HTTPException
from support.co_op import pass_live_checkpoints, tea, with_families
from support.virtual_time import real_time, virtual_time
from support.web_client import api_of

import gossipbook as gb
from gossipbook.services.web import channels, reads, requests
from gossipbook.services.web.subjects import MarketSubject

YEAR = timedelta(days=366)
ITEMS = gb.Market("ITEM/*", family=True)
CPU = gb.Market("CPU/*", every=YEAR, ahead=2, funds=gb.Funds(8, 500))
GENESIS = with_families(ITEMS, CPU)


def order(symbol, side, price=5, quantity=1, ref=None):
    return gb.LimitOrder(symbol, side, price=price, quantity=quantity, ref=ref)


def column(rows, *names):
    return [tuple(row[name] for name in names) for row in rows]


@pytest.mark.long
@real_time
async def test_routes_take_the_full_symbol_of_an_item_or_the_family():
    odd = "ITEM/a#&+%?:"
    one, genesis = f"market={quote(odd)}", gb.Genesis("shop", [ITEMS, gb.Market("TEA")])
    async with gb.open_peers(genesis, 1) as (peer,), api_of(peer) as api:
        await peer.submit([order(odd, "sell", 5, 3, ref="lot ü"), order("ITEM/z", "sell", 900)])
        body = {"market": odd, "side": "buy", "quantity": 2, "type": "market", "ref": "job-17"}
        bought = await api.ok("POST /api/orders", body)
        assert column([bought], "market", "filled", "ref") == [(odd, "2", "job-17")]
        assert await api.ok(f"GET /api/orders?id={quote(bought['id'])}") == bought
        assert (await api.ok(f"GET /api/book?{one}"))["asks"] == [["5", "1"]]
        assert (await api.ok(f"GET /api/position?{one}"))["bought"] == "2"
        assert [candle[1:] for candle in await api.ok(f"GET /api/candles?{one}")] == [[5] * 4 + [2]]
        assert await api.ok("GET /api/candles?market=ITEM/z") == []
        trades = await api.ok("GET /api/trades?market=ITEM/*")
        assert column(trades, "market", "taker_ref", "maker_ref") == [(odd, "job-17", "lot ü")]
        assert column(await api.ok("GET /api/position"), "market") == [("TEA",)]

        page = await api.ok("GET /api/symbols?market=ITEM/*&limit=1")
        assert page == {"market": "ITEM/*", "symbols": [odd], "count": 2}
        page = await api.ok(f"GET /api/symbols?market=ITEM/*&after={quote(odd)}")
        assert page["symbols"] == ["ITEM/z"]

        for route, status, remedy in [
            *[(f"{read}?market=ITEM/*", 400, "name one") for read in ("book", "candles")],
            *[(f"{read}?market=ITEM/*", 400, "name one") for read in ("position", "available")],
            ("symbols?market=TEA", 400, "is no family"),
            ("symbols?market=ITEM/*&open=true", 400, "has no slots"),
            ("stream?market=ITEM/a*", 404, "no space, / or *"),
            ("stream?" + "&".join(f"market=ITEM/{n}" for n in range(1_025)), 400, "own symbol"),
            ("final_fills", 400, "/api/trades?own=true"),
        ]:
            reply = await api.request(f"GET /api/{route}")
            assert reply.status == status and remedy in reply.json["message"], reply.json
        for ref in "", "a\nb", "ü" * 65, "\ud800", 17:
            reply = await api.request("POST /api/orders", body | {"ref": ref})
            assert reply.error == (400, "InvalidCommand") and "128 bytes" in reply.json["message"]

        cancelled = await api.ok("DELETE /api/orders?market=ITEM/*")
        assert sorted(column(cancelled, "market", "ref")) == [(odd, "lot ü"), ("ITEM/z", None)]


@pytest.mark.long
@real_time
async def test_final_fills_are_read_by_slot_and_from_one_feed():
    async with gb.open_peers(GENESIS, 2, witnesses=1) as (ann, bob), api_of(ann) as api:
        first, second = (await api.ok("GET /api/symbols?market=CPU/*&open=true"))["symbols"]
        slot = await api.ok(f"GET /api/market?market={first}")
        assert (slot["state"], slot["closes"][:16]) == ("open", first.removeprefix("CPU/"))
        assert await api.ok("GET /api/last_client_id") == {"last_client_id": None}

        symbols = "ITEM/axe", first, second
        await bob.place([order(symbol, "sell", 5, 2, ref="node-3") for symbol in symbols])
        bids = [order(symbol, "buy", ref=f"job-{n}") for n, symbol in enumerate(symbols)]
        await ann.place(bids, client_id=7)
        assert await api.ok("GET /api/last_client_id") == {"last_client_id": "7"}
        assert (await api.ok(f"GET /api/available?market={first}"))["cash"] == "495"
        position = await api.ok(f"GET /api/position?market={first}&final=true")
        assert (position["bought"], position["next"]) == ("1", 2)
        for selection in "last=5", "since=0":
            page = await api.ok(f"GET /api/fills?market={second}&{selection}")
            assert column(page["fills"], "ref", "other_ref", "number") == [("job-2", "node-3", 1)]
        for route, remedy in [
            ("position?market=ITEM/axe", "add up the final fills of /api/fills"),
            ("book?market=CPU/*", "/api/symbols lists the open ones"),
            ("final_fills?cursor=", "/api/final_fills, or leave it out"),
            ("final_fills?cursor=a&after=2030-01-01T00:00:00Z", "not both"),
        ]:
            reply = await api.request(f"GET /api/{route}")
            assert reply.status == 400 and remedy in reply.json["message"], reply.json

        page = await api.ok("GET /api/final_fills")
        assert sorted(column(page["fills"], "ref", "market", "counterparty")) == [
            (f"job-{n}", symbol, bob.peer_id.hex()) for n, symbol in enumerate(symbols)
        ]
        await ann.place(order("ITEM/axe", "buy", ref="job-3"))
        page = await api.ok(f"GET /api/final_fills?cursor={page['cursor']}")
        assert column(page["fills"], "ref") == [("job-3",)]
        assert (await api.ok("GET /api/final_fills?after=2200-01-01T00:00:00Z"))["fills"] == []


@virtual_time
async def test_waiting_feed_ends_at_a_fill_or_with_an_empty_page():
    async def trade_later():
        await trio.sleep(3)
        await peer.place([tea("sell", "1", 1), tea("buy", "1", 1)])

    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,), trio.open_nursery() as nursery:
        start_s = trio.current_time()
        empty = await reads.final_fills(peer, requests.FeedQuery(wait=True))
        assert (empty["fills"], round(trio.current_time() - start_s)) == ([], 25)
        nursery.start_soon(trade_later)
        page = await reads.final_fills(peer, requests.FeedQuery(empty["cursor"], wait=True))
        assert (len(page["fills"]), round(trio.current_time() - start_s)) == (2, 28)


@pytest.mark.long
@real_time
async def test_waiting_feed_gets_503_when_the_server_stops(monkeypatch):
    async def wait_for_fills(*cursor, **options):
        is_waiting.set()
        await trio.sleep_forever()

    async def request():
        assert (await api.request("GET /api/final_fills?wait=true")).error == (503, "PeerClosed")

    is_waiting = trio.Event()
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,), trio.open_nursery() as nursery:
        monkeypatch.setattr(peer, "final_fills", wait_for_fills)
        async with api_of(peer) as api:
            nursery.start_soon(request)
            await is_waiting.wait()


@virtual_time
async def test_cut_off_peer_gives_no_empty_page_and_no_client_id():
    host, member = gb.Keypair.generate(), gb.Keypair.generate()
    genesis = gb.Genesis("shop", [ITEMS], [host.peer_id, member.peer_id], witnesses=[host.peer_id])
    transport = gb.MemoryNetwork().transport("member")
    async with gb.open_peer(genesis, member, transport=transport, bootstrap=["away"]) as peer:
        with pytest.raises(gb.HistoryUnavailable, match="repeat the request"):
            await reads.final_fills(peer, requests.FeedQuery())
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await reads.last_client_id(peer, requests.Strict())


def follow(nursery, peer, symbol):
    """Return a list that gets the stream's messages about a market."""
    messages = []
    subject = MarketSubject(peer, symbol, "1d", poll_s=lambda: 0.25)
    nursery.start_soon(subject.run, lambda message, _: message and messages.append(message))
    return messages


@virtual_time
async def test_stream_of_an_item_ignores_the_others_and_that_of_its_family_has_no_book(monkeypatch):
    genesis = gb.Genesis("shop", [ITEMS])
    async with gb.open_peers(genesis, 1) as (peer,), trio.open_nursery() as nursery:
        await peer.submit([order("ITEM/axe", "sell"), order("ITEM/nail", "sell", 900, 2)])
        axe, family = follow(nursery, peer, "ITEM/axe"), follow(nursery, peer, "ITEM/*")
        await trio.sleep(1)
        monkeypatch.setattr(peer, "depth", Mock(side_effect=AssertionError("it reads a book")))
        await peer.submit(order("ITEM/nail", "buy", 900))
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    (snapshot,) = axe
    assert (snapshot["asks"], column(snapshot["orders"], "market")) == (
        [("5", "1")],
        [("ITEM/axe",)],
    )
    snapshot, change = family
    assert snapshot.keys() == {"type", "market", "number", "trades", "orders"}
    assert (snapshot["type"], len(snapshot["orders"])) == ("family", 2)
    assert change.keys() == snapshot.keys()
    assert column(change["trades"], "market", "price") == [("ITEM/nail", "900")]


@pytest.mark.long
@virtual_time
async def test_stream_of_a_slot_outlasts_its_accounts():
    minutes = gb.Market("CPU/*", every=timedelta(minutes=1), funds=gb.Funds(8, 500))
    opening = gb.open_peers(with_families(minutes), 1, witnesses=1)
    async with opening as (peer,), trio.open_nursery() as nursery:
        oldest = minutes.slot(peer.now())
        messages = follow(nursery, peer, oldest)
        for _ in range(5):
            slot = minutes.slot(peer.now())
            await peer.place([order(slot, "sell"), order(slot, "buy")])
            await trio.sleep(60)
        await pass_live_checkpoints(peer)
        late = follow(nursery, peer, oldest)
        await trio.sleep(5)
        nursery.cancel_scope.cancel()
    assert messages[0]["available"] == {"quantity": "8", "cash": "500"}
    assert messages[-1]["available"] is None
    assert (column(late[0]["trades"], "market"), late[0]["available"]) == ([(oldest,)], None)


def test_channels_of_made_up_symbols_are_bounded(monkeypatch):
    async def main():
        served = channels.Channels(Mock(), Mock())
        for number in range(10):
            with served.open(f"ITEM/{number}", "1m"):
                pass
        assert len(served._channels) == 3
        with ExitStack() as streams:
            streams.enter_context(served.follow(["ITEM/a", "ITEM/b"], "1m", unlisted=2))
            with pytest.raises(HTTPException, match="503"):
                streams.enter_context(served.follow(["ITEM/c", "ITEM/d"], "1m", unlisted=2))
            streams.enter_context(served.follow(["ITEM/c", "TEA"], "1m", unlisted=1))
        with served.follow(["ITEM/a", "ITEM/b", "ITEM/c"], "1m", unlisted=3):
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.01)
        assert not served._channels

    monkeypatch.setattr(channels, "MAX_SYMBOLS", 3)
    monkeypatch.setattr(channels, "LINGER_S", 0)
    asyncio.run(main())
