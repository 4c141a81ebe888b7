"""Placing, cancelling and replacing orders at the prompt, and the numbering of orders."""

from __future__ import annotations

import re

import pytest
import trio
from cli.desks import ALICE, BOB, CAROL, MARKETS, SHORT_WAY, desk, linked
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time


async def test_an_order_rests_is_shown_and_is_cancelled() -> None:
    async with desk(ALICE) as alice:
        assert await alice.says("buy 10 50") == ["#1 buy 10.0 at 50.0 in BTC-USD: resting"]
        assert await alice.says("sell 2 60 in ETH-USD") == ["#2 sell 2 at 60 in eth-usd: resting"]
        assert [line.split() for line in (await alice.says("orders"))[1:]] == [
            ["#1", "BTC-USD", "buy", "50.0", "10.0", "0.0"],
            ["#2", "eth-usd", "sell", "60", "2", "0"],
        ]
        assert await alice.says("cancel 1") == ["#1 buy 10.0 at 50.0 in BTC-USD: cancelled"]
        assert [order.order_id.market for order in alice.session.open_orders()] == ["eth-usd"]
        assert not alice.peer.book("BTC-USD").orders


async def test_two_people_trade_and_each_is_told_once() -> None:
    async with linked(ALICE, BOB) as (alice, bob):
        await alice.do("sell 10 50")
        await bob.do("wait entries 1")
        assert await bob.says("buy 4 51") == [
            "#1 bought 4.0 at 50.0 from alice",
            "#1 buy 4.0 at 51.0 in BTC-USD: filled",
        ]
        await alice.do("wait trades 1")
        await trio.sleep(1)
        assert await alice.says("news") == [
            "bob is linked",
            "#1 sold 4.0 at 50.0 to bob; 6.0 left",
        ]
        assert await alice.says("news") == ["nothing new"]
        assert bob.heard("trade", "order") == []  # its answer said so
        assert (await bob.says("trades"))[2].split()[2:] == (
            ["50.0", "4.0", "#1", "buys", "from", "alice/1"]
        )


@pytest.mark.parametrize(
    ("line", "last"),
    [
        ("buy 4 50 ioc", "#2 buy 4.0 at 50.0 in BTC-USD: filled"),
        ("buy 4 49 ioc", "cancelled, nobody else trades at that price now"),
        ("buy 11 50 fok", "REJECTED, the book does not hold the whole amount at that price"),
        ("buy 1 50 post", "REJECTED, it would have traded at once, and post only rests"),
        ("buy 11 market", "10.0 filled, the rest cancelled, the book offers no more"),
        ("buy 11 50", "#2 buy 11.0 at 50.0 in BTC-USD: 1.0 resting, 10.0 filled"),
    ],
)
async def test_every_kind_of_order_says_what_became_of_it(line: str, last: str) -> None:
    async with desk(ALICE) as alice:
        await alice.do("sell 10 50")
        assert (await alice.says(line))[-1].endswith(last)


async def test_an_order_for_a_while_ends_and_can_be_prolonged() -> None:
    async with desk(ALICE) as alice:
        (line,) = await alice.says("buy 1 50 for 10m")
        assert re.fullmatch(r"#1 buy .* resting, until 2026-01-01 00:10:0. UTC", line)
        (line,) = await alice.says("replace 1 for 1.5h")
        assert " 01:30:0" in line
        await alice.do("sell 2 60 for 5s")
        await trio.sleep(6)
        assert [line.split()[0] for line in (await alice.says("orders"))[1:]] == ["#1"]
        assert "60" not in " ".join(await alice.says("book"))


async def test_replacing_keeps_the_number_and_may_trade() -> None:
    async with linked(ALICE, BOB) as (alice, bob):
        await alice.do("sell 10 50")
        await bob.do("buy 10 40")
        await bob.do("wait entries 2")
        assert await bob.says("replace 1 quantity 5") == ["#1 buy 5.0 at 40.0 in BTC-USD: resting"]
        assert await bob.says("replace #1 reduce 1") == ["#1 buy 4.0 at 40.0 in BTC-USD: resting"]
        assert await bob.says("replace 1 price 50 quantity 6") == [
            "#1 bought 6.0 at 50.0 from alice",
            "#1 buy 6.0 at 50.0 in BTC-USD: filled",
        ]
        with pytest.raises(gb.UsageError, match="nothing is left to replace: #1 is filled"):
            await bob.do("replace 1 price 51")


async def test_cancel_all_takes_every_open_order_or_those_of_one_market() -> None:
    async with desk(ALICE) as alice:
        for price in range(1, 301):  # more than go into one entry
            await alice.peer.submit(gb.LimitOrder("BTC-USD", "buy", price=price, quantity=1))
        await alice.do("buy 1 1 in eth-usd")
        answer = await alice.do("cancel all in BTC-USD")
        assert len(answer.fields["orders"]) == 300
        assert {one["state"] for one in answer.fields["orders"]} == {"cancelled"}
        assert len(alice.session.open_orders()) == 1
        assert len((await alice.do("cancel all")).fields["orders"]) == 1
        assert await alice.says("cancel all") == ["no open orders to cancel"]


async def test_others_orders_can_be_looked_at_and_not_cancelled() -> None:
    async with linked(ALICE, BOB) as (alice, bob):
        whole_id = (await alice.do("buy 1 50")).fields["order"]["id"]
        await bob.do("wait entries 1")
        assert await bob.says(f"order {whole_id}") == [
            "alice/1 buy 1.0 at 50.0 in BTC-USD: resting",
            f"id: {whole_id}",
        ]
        with pytest.raises(gb.UsageError, match="only the author of an order may cancel"):
            await bob.do(f"cancel {whole_id}")
        unknown = f"BTC-USD/{CAROL.peer_id.hex()}/5/0"
        with pytest.raises(gb.UsageError, match="holds no order carol/6"):
            await bob.do(f"order {unknown}")


# ------------------------------------------------------------------ numbers


async def test_an_order_has_the_same_number_after_a_restart() -> None:
    store = gb.MemoryStore()
    async with desk(ALICE, store=store) as alice:
        for line in ("buy 1 50", "cancel 1", "buy 2 51", "buy 3 52 in eth-usd"):
            await alice.do(line)
    async with desk(ALICE, store=store) as again:
        assert [one["number"] for one in (await again.do("orders")).fields["orders"]] == ["3", "4"]
        everything = (await again.do("orders all")).fields["orders"]
        assert [(one["number"], one["state"]) for one in everything] == [
            ("1", "cancelled"),
            ("3", "open"),
            ("4", "open"),
        ]
        newest = (await again.do("orders all 1")).fields
        assert [one["number"] for one in newest["orders"]] == ["4"] and newest["total"] == 3
        assert await again.says("cancel 3") == ["#3 buy 2.0 at 51.0 in BTC-USD: cancelled"]
        assert (await again.do("buy 1 1")).fields["order"]["number"] == "6"


async def test_an_old_order_has_its_number_when_the_log_before_it_is_forgotten() -> None:
    members = {"alice": ALICE.peer_id}
    genesis = gb.Genesis("short memory", MARKETS, members=members, checkpoint_every=10)
    store = gb.MemoryStore()
    async with desk(ALICE, genesis, store=store) as alice:
        status = (await alice.do("status")).fields
        assert (status["checkpoint"], status["history_since"]) == (None, None)
        await alice.do("buy 1 1")
        for _ in range(15):
            await alice.do("sell 1 50")
            await alice.do("buy 1 50")
            await trio.sleep(1)
        told = await alice.do("status")
        assert (await alice.says("trades 100"))[0].endswith("of 15 trades")
    async with desk(ALICE, genesis, store=store) as again:
        status = (await again.do("status")).fields
        assert status["checkpoint"] == told.fields["checkpoint"] == again.peer.checkpoint
        assert 10 <= status["forgotten_commands"] < 31
        history = [line.text for line in told.lines if line.text.startswith("history")]
        assert f"{status['forgotten_commands']} older commands are forgotten" in history[0]
        assert status["history_since"] > "2026-01-01T00:00:05"
        everything = (await again.do("orders all")).fields["orders"]
        assert [one["number"] for one in everything[:1] + everything[-1:]] == ["1", "31"]
        assert len(everything) == 31
        assert (await again.says("order 2"))[0] == "#2 sell 1.0 at 50.0 in BTC-USD: filled"
        assert (await again.says("wait closed 2"))[0] == "#2 sell 1.0 at 50.0 in BTC-USD: filled"
        assert await again.says("cancel 1") == ["#1 buy 1.0 at 1.0 in BTC-USD: cancelled"]


async def test_orders_that_come_back_from_peers_get_their_numbers_back() -> None:
    """The store was lost: own entries arrive from others, after the session has begun."""
    network = gb.MemoryNetwork(link=SHORT_WAY)
    async with desk(BOB, transport=network.transport("bob"), alone=True) as bob:
        async with desk(
            ALICE, transport=network.transport("alice"), bootstrap=["bob"], alone=True
        ) as alice:
            await alice.do("buy 1 50")
            await alice.do("buy 2 51")
            await bob.do("wait entries 2")
        async with desk(ALICE, transport=network.transport("alice"), bootstrap=["bob"]) as again:
            with pytest.raises(gb.UsageError, match="there is no own order #2"):
                await again.do("cancel 2")
            await again.do("wait entries 2")
            assert await again.says("cancel 2") == ["#2 buy 2.0 at 51.0 in BTC-USD: cancelled"]


async def test_repeated_replace_is_answered_after_it_closed_the_order() -> None:
    async with desk(ALICE, alone=True) as alice:
        await alice.do("buy 1 50")
        first = await alice.says("replace 1 reduce 1 id 7")
        assert await alice.says("replace 1 reduce 1 id 7") == first
        with pytest.raises(gb.UsageError, match="nothing is left to replace"):
            await alice.do("replace 1 reduce 1 id 8")
        assert alice.peer.entry_count == 2


async def test_cancel_reports_the_batches_before_a_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    store = gb.MemoryStore()
    async with desk(ALICE, store=store, alone=True) as alice:
        for _ in range(2):
            await alice.peer.submit([gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1)] * 150)
        submit = alice.peer.submit

        async def submit_and_fill_the_disk(commands: list[gb.Command]) -> list[gb.Receipt]:
            receipts = await submit(commands)
            store.failing = True
            return receipts

        monkeypatch.setattr(alice.peer, "submit", submit_and_fill_the_disk)
        with pytest.raises(gb.GossipbookError, match="256 of 300 cancellations were submitted"):
            await alice.do("cancel all")
        assert len(alice.peer.orders()) == 44
        with pytest.raises(gb.WriteRolledBack):
            await alice.do("cancel all")
