"""``Peer.final_fills``: each own fill once, over all markets, with a cursor that lasts."""

import re
from datetime import datetime, timedelta

import pytest
import trio
from support.scenario import limit
from support.trio_peers import at_address, keypair, rejoin_if_asked
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.replica.queries import SealedQueries

pytestmark = virtual_time

HOST, ANN, HEIR = (keypair(number).peer_id for number in (1, 2, 3))
MARKETS = [gb.Market("ONE"), gb.Market("TWO"), gb.Market("ITEM/*", family=True)]
GENESIS = gb.Genesis("club", MARKETS, witnesses=[HOST], checkpoint_every=16)


def open_host(network, genesis=GENESIS, **options):
    return at_address(network, 1, "host", genesis=genesis, alone=True, **options)


def open_member(network, number=2, genesis=GENESIS, **options):
    return at_address(network, number, f"member-{number}", "host", genesis=genesis, **options)


async def trade(seller, buyer, market, *refs):
    """Make one final trade for each of the buyer's references."""
    await seller.place(gb.LimitOrder(market, "sell", price=5, quantity=len(refs)))
    await buyer.place([gb.LimitOrder(market, "buy", price=5, quantity=1, ref=ref) for ref in refs])


async def prune(host):
    for _ in range(4):
        await host.place(
            [gb.LimitOrder("ONE", "buy", price=1, quantity=1, time_in_force="ioc")] * 16
        )
        await trio.sleep(1)


def refs(page):
    return [fill.ref for fill in page]


@pytest.mark.long
async def test_markets_take_turns_and_each_fill_comes_once_after_a_lost_store():
    network = gb.MemoryNetwork()
    async with open_host(network) as host:
        async with open_member(network) as ann:
            await trade(host, ann, "ONE", "a", "b", "c", "d", "e")
            await trade(host, host, "TWO", "not hers")
            await trade(host, ann, "ITEM/nail", "f")
            await trade(host, ann, "ITEM/saw", "g")
            page = await ann.final_fills(limit=2)
            assert refs(page) == ["a", "b"] and page[0].counterparty == HOST
        await prune(host)
        async with open_member(network) as ann:
            for expected in (["f", "g"], ["c", "d"], ["e"], []):
                page = await ann.final_fills(page.cursor, limit=2)
                assert refs(page) == expected


async def test_both_fills_of_a_self_trade_are_on_one_page():
    async with gb.open_peer(GENESIS, keypair(1)) as host:
        await trade(host, host, "ONE", "a", "b")
        first = await host.final_fills(limit=1)
        assert [(fill.side, fill.ref) for fill in first] == [("buy", "a"), ("sell", None)]
        assert refs(await host.final_fills(first.cursor, limit=1)) == ["b", None]


async def test_wait_ends_only_with_an_own_final_fill():
    network = gb.MemoryNetwork()
    async with open_host(network) as host, open_member(network) as ann:

        async def trade_later():
            await trade(host, host, "ONE", "not hers")
            await host.approve(gb.ListMarket(gb.Market("NEW")), wait=True)
            await trio.sleep(30)
            await trade(host, ann, "NEW", "a")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trade_later)
            assert refs(await ann.final_fills(wait=True)) == ["a"]


async def test_only_markets_with_new_trades_are_read(monkeypatch):
    read, ledger = [], SealedQueries.ledger
    async with gb.open_peer(GENESIS, keypair(1)) as host:
        await trade(host, host, "ONE", "a")
        await trade(host, host, "TWO", "b")
        page = await host.final_fills()
        await trade(host, host, "TWO", "c")
        monkeypatch.setattr(
            SealedQueries, "ledger", lambda *call: read.append(call[1]) or ledger(*call)
        )
        page = await host.final_fills(page.cursor)
        assert (await host.final_fills(page.cursor), read) == ([], ["TWO"])
        await prune(host)
        idle = await host.final_fills(page.cursor)
        assert idle.cursor == page.cursor, "a loss of the seals since then costs it nothing"


@pytest.mark.long
@pytest.mark.parametrize("is_pruned", [False, True], ids=["replay", "state sync"])
@pytest.mark.parametrize("has_cursor", [False, True], ids=["anew", "old cursor"])
async def test_new_key_gets_the_fills_of_its_predecessor(is_pruned, has_cursor):
    network = gb.MemoryNetwork()
    genesis = GENESIS.changed(checkpoint_every=16 if is_pruned else 4_096)
    async with open_host(network, genesis) as host:
        async with open_member(network, 2, genesis) as ann:
            await trade(host, ann, "ONE", "a")
            cursor = (await ann.final_fills()).cursor if has_cursor else None
            await trade(host, ann, "ONE", "b")
        await host.approve(gb.Replace(ANN, HEIR), wait=True)
        if is_pruned:
            await prune(host)
        async with open_member(network, 3, genesis) as heir:
            assert refs(await heir.final_fills(cursor)) == (["b"] if has_cursor else ["a", "b"])


@pytest.mark.parametrize("reader", ["heir", "predecessor"])
async def test_cursor_that_has_passed_a_fill_of_a_gained_key_is_refused(reader):
    network = gb.MemoryNetwork()
    async with open_host(network) as host, open_member(network, 3) as heir:
        async with open_member(network) as ann:
            trader, first_reader = (ann, heir) if reader == "heir" else (heir, ann)
            await trade(host, trader, "ITEM/nail", "early")
            await gb.wait_until_equal([host, ann, heir])
            page = await first_reader.final_fills()
        await host.approve(gb.Replace(ANN, HEIR), wait=True)
        await trade(host, heir, "ONE", "late")
        with pytest.raises(gb.HistoryForgotten, match="only later became this member's"):
            await heir.final_fills(page.cursor)
        assert page == [] and sorted(refs(await heir.final_fills())) == ["early", "late"]


@pytest.mark.long
async def test_dropped_trades_before_the_cursor_delay_no_page_and_stop_no_new_key():
    network, options = gb.MemoryNetwork(), {"keep_trades": timedelta(minutes=1)}
    async with open_host(network, **options) as host:
        async with open_member(network, **options) as ann:
            await trade(host, ann, "TWO", *"x" * 70)
            await prune(host)
            cursors = [(await peer.final_fills()).cursor for peer in (host, ann)]
            await trio.sleep(70)
            await trade(host, host, "ONE", *"y" * 70)
            cursors[0] = (await host.final_fills(cursors[0])).cursor
            await prune(host)
        await host.approve(gb.Replace(ANN, HEIR), wait=True)
        async with open_member(network, 3, **options) as heir:
            await trade(host, heir, "ONE", "new")
            assert refs(await heir.final_fills(cursors[1])) == ["new"]
        with pytest.raises(gb.HistoryUnavailable):
            await host.ledger("TWO")
        with trio.fail_after(1):
            assert [fill.other_ref for fill in await host.final_fills(cursors[0])] == ["new"]


async def test_feed_waits_at_the_trade_of_a_key_whose_successor_is_unknown(monkeypatch):
    network = gb.MemoryNetwork()
    async with open_host(network) as host, open_member(network) as ann:
        async with open_member(network, 3) as stranger:
            await trade(host, ann, "ONE", "a")
            await trade(host, stranger, "ONE", "perhaps hers")
            await trade(host, ann, "ONE", "b")
            await trade(host, ann, "TWO", "c")
        with monkeypatch.context() as patch:
            patch.setattr(ann.replica, "unstated_keys", lambda: [HEIR])
            page = await ann.final_fills()
            assert refs(page) == ["a", "c"]
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ann.final_fills, page.cursor)
                await trio.sleep(30)
                assert "but no successor is known" in ann._driver.waits.own_cause().text
                nursery.cancel_scope.cancel()
        assert refs(await ann.final_fills(page.cursor)) == ["b"]


@pytest.mark.long
async def test_gap_stops_no_other_market_and_its_error_names_a_time_that_works():
    async with gb.open_peer(GENESIS, keypair(1), keep_trades=timedelta(seconds=25)) as host:
        for _ in range(9):
            await host.place([limit("sell", 5), limit("buy", 5)] * 8)
            await trio.sleep(10)
        await trade(host, host, "TWO", "a")
        page = await host.final_fills(wait=True)
        assert refs(page) == ["a", None]
        with pytest.raises(gb.HistoryUnavailable, match="ONE lacks trades 0 to") as caught:
            await host.final_fills(page.cursor, wait=True)
        (advised,) = re.findall(r"fromisoformat\('(.*)'\)", str(caught.value))
        page = await host.final_fills(datetime.fromisoformat(advised))
        assert len(page) == 2 * (3 * 8 + 1), "the three batches that are kept, and the repeat"
        assert await host.final_fills(page.cursor) == []


@pytest.mark.long
@pytest.mark.parametrize("has_loss", [False, True])
async def test_cursor_crosses_a_continuation_unless_that_loses_its_seal(tmp_path, has_loss):
    network = gb.MemoryNetwork()
    stores = {name: tmp_path / f"{name}.db" for name in ("host", "ann")}
    async with open_host(network, store=stores["host"]) as host:
        async with open_member(network, store=stores["ann"]) as ann:
            await trade(host, ann, "ONE", "a")
        await trade(host, host, "TWO", "b")
        cursor = (await host.final_fills()).cursor
        await trade(host, host, "TWO", "c")
    terms = GENESIS.changed(markets=[gb.Market("ALE"), *MARKETS])
    store = stores["ann" if has_loss else "host"]
    new = gb.continue_network(store, tmp_path / "next.network", terms, accept_loss=has_loss)
    async with open_host(network, new, store=None if has_loss else store) as host:
        if has_loss:
            with pytest.raises(gb.HistoryForgotten, match="continued with a loss"):
                await host.final_fills(cursor)
        else:
            await trade(host, host, "TWO", "d")
            assert refs(await host.final_fills(cursor)) == ["c", None, "d", None]


@pytest.mark.long
async def test_cursor_does_not_skip_a_fill_after_a_loss_and_a_second_continuation(tmp_path):
    network, store = gb.MemoryNetwork(), tmp_path / "host.db"
    async with open_host(network) as host:
        async with open_member(network, store=tmp_path / "ann.db") as ann:
            unread = (await host.final_fills()).cursor
            await trade(host, ann, "ONE", "a")
        await trade(host, host, "TWO", "lost")
        old = (await host.final_fills()).cursor
    second = gb.continue_network(tmp_path / "ann.db", tmp_path / "2.network", accept_loss=True)
    async with open_host(network, second, store=store) as host:
        async with open_member(network, 2, second, store=tmp_path / "ann.db"):
            await rejoin_if_asked(host)
            renewed = (await host.final_fills()).cursor
        await trade(host, host, "TWO", "with the lost trade's number")
    third = gb.continue_network(store, tmp_path / "3.network")
    async with open_host(network, third, store=store) as host:
        with pytest.raises(gb.HistoryForgotten, match="continued more than once"):
            await host.final_fills(old)
        assert refs(await host.final_fills(renewed)) == ["with the lost trade's number", None]
        assert len(await host.final_fills(unread)) == 3


@pytest.mark.long
@pytest.mark.parametrize("has_loss", [False, True])
async def test_cursor_survives_the_hosts_lost_store_unless_its_seal_is_lost(tmp_path, has_loss):
    network, store = gb.MemoryNetwork(), tmp_path / "ann.db"
    buy = gb.LimitOrder("ONE", "buy", price=5, quantity=1, ref="a")
    async with open_host(network) as host:
        async with open_member(network, store=store) as ann:
            await trade(ann, host, "ONE", "a")
            await ann.place(gb.LimitOrder("ONE", "sell", price=5, quantity=9))
        if has_loss:
            await host.place(buy)
        cursor = (await host.final_fills()).cursor
    async with (
        open_member(network, store=store),
        at_address(network, 1, "host", "member-2", genesis=GENESIS, rejoin=True) as host,
    ):
        await trio.sleep(70)  # for its recovery
        for expected in ([], ["a"]):  # before and after a new seal has taken that number
            if has_loss:
                with pytest.raises(gb.HistoryForgotten, match="that the network has lost"):
                    await host.final_fills(cursor)
            else:
                assert refs(await host.final_fills(cursor)) == expected
            await host.place(buy, retry=True)


@pytest.mark.long
@pytest.mark.parametrize("new_count", [0, 1, 2])
async def test_cursor_notices_a_lost_trade_after_its_seal_is_pruned(tmp_path, new_count):
    network, store = gb.MemoryNetwork(), tmp_path / "ann.db"
    buy = gb.LimitOrder("TWO", "buy", price=5, quantity=1, ref="b")
    async with open_host(network) as host:
        async with open_member(network, store=store) as ann:
            await trade(ann, host, "TWO", "a")
            await ann.place(gb.LimitOrder("TWO", "sell", price=5, quantity=9))
        before_loss = (await host.final_fills()).cursor
        await host.place(buy)
        after_loss = (await host.final_fills(before_loss)).cursor
    async with (
        open_member(network, store=store),
        at_address(network, 1, "host", "member-2", genesis=GENESIS, rejoin=True) as host,
    ):
        await trio.sleep(70)  # for its recovery
        for _ in range(new_count):
            await host.place(buy, retry=True)
        await prune(host)
        with pytest.raises(gb.HistoryForgotten, match="that the network has lost"):
            await host.final_fills(after_loss)
        assert refs(await host.final_fills(before_loss)) == ["b"] * new_count


async def test_wrong_arguments_raise_with_the_remedy():
    network = gb.MemoryNetwork()
    async with open_host(network) as host, open_member(network) as ann:
        cursor = (await host.final_fills()).cursor
        with pytest.raises(gb.UsageError, match="one cursor for each member"):
            await ann.final_fills(cursor)
        for wrong in (0, True, 1.5):
            with pytest.raises(gb.UsageError, match="invalid limit="):
                await host.final_fills(limit=wrong)
    async with gb.open_peer(GENESIS.changed(name="other"), keypair(1)) as host:
        with pytest.raises(gb.UsageError, match="one cursor for each network"):
            await host.final_fills(cursor)
    async with gb.open_peer(gb.Genesis("equal", MARKETS), keypair(1)) as peer:
        with pytest.raises(gb.NoFinality, match=r"use fills\(\)"):
            await peer.final_fills()
