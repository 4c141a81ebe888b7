"""Commands at real peers: what they do, what they answer, and what they refuse."""

from __future__ import annotations

import json
import re

import click
import pytest
import trio
from cli.desks import ALICE, BOB, CAROL, GENESIS, MARKETS, MEMBERS, SHORT_WAY, desk, linked
from hypothesis import given, settings
from hypothesis import strategies as st
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.common.output import Answer
from gossipbook.cli.prompt.commands import Session, duration, prompt
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

pytestmark = virtual_time


# ------------------------------------------------------------------ own orders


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


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("byu 1 2", "No such command 'byu'. Did you mean 'buy'"),
        ("buy", "Missing argument 'AMOUNT'; `help buy` says more"),
        ("buy a 50", "'a' is no number; write plain digits"),
        ("buy 1 50,5", "'50,5' is no number; write plain digits and a point"),
        ("buy 1 \u0663", "is no number"),  # a digit of another script
        ("buy 1 2 now", "'now' is not one of 'ioc', 'fok', 'post'"),
        ("buy 1 2 ioc fok", "unexpected extra argument (fok)"),
        ("buy 1 market ioc", "a market order takes no ioc"),
        ("cancel", "Missing argument 'ID...|all'"),
        ("cancel x", "there is no own order #x; `orders all` lists"),
        ("cancel all 1 in BTC-USD", "write `in` only after `cancel all`"),
        ("replace 1", "changes nothing; give price, quantity, reduce_by or expires"),
        ("replace 1 51", "unexpected extra argument (51)"),
        ("replace 1 price 5 price 6", "price is there twice"),
        ("replace 1 quantity 5 reduce 6", "both say the size"),
        ("book 0", "0 is not in the range"),
        ("orders some", "'some' is not 'all'"),
        ("wait tea", "'tea' is not one of 'seconds'"),
        ("wait peers 0", "0 is not in the range"),
        ("wait equal now", "'now' means nothing after `wait equal`"),
        ("help byu", "Did you mean 'buy'"),
        ("buy 1 50.25", "50.25 for BTC-USD is not a multiple of the tick size 0.5; write 50.0 or"),
        ("buy 0.25 50", "is not a multiple of the lot size 0.1; write 0.2 or 0.3"),
        ("buy 1 50 for 10", "'10' is no length of time; write 30s, 10m, 2h or 1d"),
        ("buy 1 market for 10m", "a market order takes no for"),
        ("buy 1 50 id 0", "id"),
        ("buy 1 50 in BTC-USX", "its markets are BTC-USD, eth-usd"),
        ("cancel 2", "there is no own order #2; `orders all` lists those that are known"),
        ("join alice", "needs a transport"),
    ],
)
async def test_a_wrong_line_is_refused_with_a_way_to_the_right_one(line: str, words: str) -> None:
    async with desk(ALICE) as alice:
        await alice.do("buy 1 1")
        with pytest.raises(gb.UsageError) as caught:
            await alice.do(line)
        assert words in str(caught.value)
        assert alice.peer.entry_count == 1


@pytest.mark.long
@given(
    st.lists(
        st.one_of(
            st.sampled_from([*prompt.commands, "1", "#2", "50.5", "market", "in", "all", "price"]),
            st.text(max_size=80),
        ),
        max_size=6,
    )
)
@settings(deadline=None)
async def test_every_line_is_answered_or_refused_in_a_few_words(words: list[str]) -> None:
    async with gb.open_peer(GENESIS, ALICE) as peer:
        try:
            answer = await Session(peer).answer(" ".join(words))
            assert json.dumps(answer.fields) and all(line.text is not None for line in answer.lines)
        except gb.GossipbookError as error:
            assert len(str(error)) < 600
        except click.exceptions.Exit:
            assert words, "only a command leaves"


async def test_a_line_may_be_written_in_several_ways() -> None:
    async with desk(ALICE) as alice:
        for line in (
            "  BUY 1   50 ",
            "buy 1 50 gtc",
            "buy 1 50 POST in btc-usd",
            "buy 1 50 in BTC-USD post",
        ):
            assert (await alice.says(line))[0].endswith("buy 1.0 at 50.0 in BTC-USD: resting")
        assert (await alice.do("cancel #1 2 #1")).fields["orders"][1]["number"] == "2"
        assert await alice.says("buy 1 50 id 7") == await alice.says("buy 1 50 id 7")
        assert alice.peer.entry_count == 6, "the id stands for one order"
        for line in ("", "   ", "# a remark", "#remark"):
            assert await alice.do(line) == Answer([], {})
        for line in ("quit", "EXIT", "bye"):
            with pytest.raises(click.exceptions.Exit):
                await alice.do(line)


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


# ------------------------------------------------------------------ looking


async def test_markets_are_named_in_any_case_and_one_is_current() -> None:
    async with desk(ALICE) as alice:
        assert await alice.says("market") == ["trading in BTC-USD"]
        assert await alice.says("market ETH-USD") == ["trading in eth-usd"]
        await alice.do("buy 1 5")
        assert (await alice.do("book")).fields["market"] == "eth-usd"
        rows = (await alice.do("markets")).fields
        assert rows["current"] == "eth-usd"
        assert [(one["best_bid"], one["own_open"]) for one in rows["markets"]] == [
            (None, 0),
            ("5", 1),
        ]


async def test_status_whoami_and_peers_say_how_it_stands() -> None:
    async with linked(ALICE, BOB) as (alice, _):
        await alice.do("buy 1 5")
        await trio.sleep(3)
        status = (await alice.do("status")).fields
        assert (status["can_sign"], status["links"], status["entries"]) == (True, 1, 1)
        assert status["open_orders"] == 1 and status["root"] == alice.peer.root.hex()
        who = (await alice.do("whoami")).fields
        assert (who["peer_id"], who["name"]) == (ALICE.peer_id.hex(), "alice")
        assert (who["address"], who["network_id"]) == ("alice", GENESIS.network_id.hex())
        (row,) = (await alice.do("peers")).fields["peers"]
        assert (row["name"], row["entries_ahead"], row["entries_behind"]) == ("bob", 0, 0)
        assert alice.session.summary() == "1 link | 1 entries | BTC-USD 5.0 / -"


async def test_health_fails_with_the_reason_until_a_peer_is_linked() -> None:
    network = gb.MemoryNetwork(link=SHORT_WAY)
    async with (
        desk(ALICE, transport=network.transport("alice"), alone=True) as alice,
        desk(BOB, transport=network.transport("bob"), bootstrap=["nobody"]) as bob,
    ):
        for line in ("health", "wait caught-up within 0"):
            with pytest.raises(gb.UsageError, match="not caught up: no peer is linked"):
                await bob.do(line)
        status = (await bob.do("status")).fields
        assert (status["can_sign"], status["caught_up"]) == (False, False)
        assert (await bob.says("join alice"))[0].startswith("dialling alice;")
        assert await bob.says("wait caught-up") == ["caught up"]
        assert await bob.says("health") == await alice.says("health") == ["well"]


async def test_the_book_is_a_ladder_with_own_orders_beside_it() -> None:
    async with linked(ALICE, BOB) as (alice, bob):
        for line in ("buy 2 49", "buy 3 49", "buy 15 48", "sell 1 101"):
            await alice.do(line)
        await bob.do("sell 7 51")
        await alice.do("wait entries 5")
        answer = await alice.do("book")
        assert [line.text for line in answer.lines] == [
            "BTC-USD",
            " bid  price  ask  orders  yours",
            "      101.0  1.0       1  #4",
            "       51.0  7.0       1",
            " 5.0   49.0            2  #1 #2",
            "15.0   48.0            1  #3",
        ]
        assert [line.tone for line in answer.lines[2:]] == ["bad", "bad", "good", "good"]
        assert answer.fields["asks"][0] == {"price": "51.0", "quantity": "7.0", "orders": 1}
        assert answer.fields["root"] == alice.peer.book("BTC-USD").root.hex()
        assert (await alice.says("book 1"))[1:3] == [
            "bid  price  ask  orders  yours",
            "      51.0  7.0       1",
        ]
        assert await alice.says("book in eth-usd") == ["eth-usd: the book is empty"]


async def test_trades_are_dated_and_named() -> None:
    async with desk(ALICE, clock=lambda: 3_661.5 + trio.current_time() * 0) as alice:
        await alice.do("sell 4 49.5")
        await alice.do("buy 1 50")
        await alice.do("buy 2 50")
        answer = await alice.do("trades 1")
        assert [line.text for line in answer.lines] == [
            "BTC-USD: 1 of 2 trades",
            "time (UTC)           price  quantity  taker             maker",
            "1970-01-01 01:01:01   49.5       2.0  #3     buys from  #1",
        ]
        (fields,) = answer.fields["trades"]
        assert fields["time"] == fields["at"] == "1970-01-01T01:01:01.500+00:00"
        assert (fields["own_side"], fields["price"]) == ("buy", "49.5")


async def test_closed_orders_say_what_became_of_them_and_how_many_there_are() -> None:
    async with desk(ALICE) as alice:
        assert await alice.says("orders") == ["no open orders (`orders all` shows closed ones)"]
        assert await alice.says("orders all") == ["no orders are known"]
        for line in ("buy 1 50", "sell 1 50"):
            await alice.do(line)
        assert await alice.says("orders all 1") == [
            "the newest 1 of 2 orders",
            "id  market   side  price  remaining  filled  state",
            "#2  BTC-USD  sell   50.0        0.0     1.0  filled",
        ]


@pytest.mark.parametrize(
    ("seconds", "words"),
    [(0.4, "0 s"), (119, "119 s"), (120, "2 min"), (7200, "2 h"), (2e5, "2 d")],
)
async def test_durations(seconds: float, words: str) -> None:
    assert duration(seconds) == words


async def test_help_is_there_for_each_command_and_fits_a_narrow_terminal() -> None:
    async with desk(ALICE) as alice:
        overview = await alice.do("help")
        assert list(overview.fields["commands"]) == list(prompt.commands)
        for name in prompt.commands:
            answer = await alice.do(f"help {name}")
            assert answer.fields["commands"][name]["summary"]
            assert answer.fields["commands"][name]["usage"].startswith(name)
            assert max(len(line.text) for line in (*answer.lines, *overview.lines)) <= 80
        assert (await alice.says("? replace"))[0] == "Usage: replace ID"
        assert "  quantity AMOUNT  The new remainder." in await alice.says("help replace")


# ------------------------------------------------------------------ completion

OFFERED = {
    "": list(prompt.commands),
    "b": ["buy", "book"],
    "xyz": [],
    "buy 1 ": ["market"],
    "buy 1 50 ": ["ioc", "fok", "post", "gtc", "in", "for", "id"],
    "buy 1 50 i": ["ioc", "in", "id"],
    "buy 1 50 in ": ["BTC-USD", "eth-usd"],
    "sell 1 50 post in e": ["eth-usd"],
    "cancel ": ["#3", "#12", "all"],
    "cancel #1": ["#12"],
    "cancel #3 ": ["#12"],
    "cancel all ": ["in"],
    "replace ": ["#3", "#12"],
    "replace #3 ": ["price", "quantity", "reduce", "for", "id"],
    "replace #3 price 50 ": ["quantity", "reduce", "for", "id"],
    "market btc": ["BTC-USD"],
    "orders ": ["all", "in"],
    "help wh": ["whoami"],
    "wait ": ["seconds", "peers", "entries", "trades", "closed", "caught-up", "equal"],
    "wait closed ": ["#3", "#12"],
    "wait equal ": ["within"],
    "wait peers 2 ": ["within"],
    "admit ": ["alice", "bob", "carol"],
    "remove B": ["bob"],
    "admit bob ": ["witness", "no-witness", "force"],
    "replace-key bob ": ["alice", "bob", "carol"],
}


async def test_tab_offers_the_words_that_fit() -> None:
    async with desk(ALICE) as alice:
        order = gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1)
        receipts = [await alice.peer.submit(order) for _ in range(12)]
        gone = [receipts[at].order_id for at in range(11) if at != 2]
        await alice.peer.submit([gb.CancelOrder(order_id) for order_id in gone])
        offered = {text: alice.session.complete(text) for text in OFFERED}
        assert {text: [one.value for one in some] for text, (_, some) in offered.items()} == OFFERED
        typed, (first, _, _) = offered["cancel "]
        assert (typed, first.help) == ("", "buy 1.0 at 1.0 in BTC-USD: resting")
        assert offered["cancel #1"][0] == "#1", "what is completed is the word being typed"


# ------------------------------------------------------------------ waiting


async def test_waiting_ends_as_soon_as_it_is_so() -> None:
    async with linked(ALICE, BOB) as (alice, bob), trio.open_nursery() as nursery:
        await alice.do("sell 1 50")

        async def buy_later() -> None:
            await trio.sleep(7)
            await bob.do("buy 1 50")

        nursery.start_soon(buy_later)
        began_s = trio.current_time()
        assert (await alice.says("wait closed 1"))[0].endswith("filled")
        assert 7 <= trio.current_time() - began_s < 7.5
        assert await alice.says("wait equal") == ["1 of 1 linked peers have the same entries as we"]
        assert await alice.says("wait peers 1") == ["1 of 1 peers"]


async def test_waiting_in_vain_fails_and_says_how_far_it_came() -> None:
    async with desk(ALICE) as alice:
        began_s = trio.current_time()
        with pytest.raises(gb.UsageError, match="not within 5 s: 0 of 2 peers"):
            await alice.do("wait peers 2 within 5")
        assert trio.current_time() - began_s == pytest.approx(5)
        with pytest.raises(gb.UsageError, match="not within 1 s: no peer is linked"):
            await alice.do("wait equal within 1")
        await alice.do("wait seconds 60")
        assert trio.current_time() - began_s == pytest.approx(66)


async def test_books_are_not_equal_while_this_peer_has_not_caught_up() -> None:
    """Its clock is late: it holds the other's order, and shows it in no book."""
    network = gb.MemoryNetwork(link=SHORT_WAY)
    late = {"clock": lambda: VIRTUAL_EPOCH_S + trio.current_time() - 120, "bootstrap": ["bob"]}
    async with (
        desk(BOB, transport=network.transport("bob"), alone=True) as bob,
        desk(ALICE, transport=network.transport("alice"), **late) as alice,
    ):
        await bob.do("buy 1 50")
        await alice.do("wait entries 1")
        with pytest.raises(gb.UsageError, match=r"1 of 1 linked peers .* has not caught up yet"):
            await alice.do("wait equal within 5")


# ------------------------------------------------------------------ news


async def test_a_trade_that_was_forgotten_meanwhile_is_not_called_busted() -> None:
    """Alice was cut off before it was final, and goes on from a checkpoint."""
    network = gb.MemoryNetwork(link=gb.Link((0.05, 0.05)))
    genesis = gb.Genesis(
        "majority", MARKETS, members=MEMBERS, quorum="majority", checkpoint_every=10
    )
    async with linked(ALICE, BOB, CAROL, genesis=genesis, network=network) as (alice, bob, carol):
        await alice.do("buy 1 5")
        await bob.do("sell 5 50")
        await alice.do("wait entries 2")
        await trio.sleep(1)
        await alice.do("buy 1 50")
        await bob.do("wait entries 3")
        network.partition({"alice"})
        for _ in range(30):
            await carol.do("buy 1 1")
            await trio.sleep(0.2)
        network.heal()
        alice.told.clear()
        await alice.do("wait equal within 120")
        await trio.sleep(1)
        told, outcome = alice.heard("busted", "order", "trade", "unknown")
        assert outcome == "while away: #2 buy 1.0 at 50.0 in BTC-USD: filled"
        assert told.startswith("#2 bought 1.0 at 50.0 from bob in BTC-USD: this peer was away too")


async def test_news_wait_until_the_answer_is_out() -> None:
    """Even if a submit takes long, its answer is noted before the news are sorted."""
    async with desk(ALICE) as alice:
        await alice.do("sell 2 50")
        for is_told in (True, False):
            async with alice.session.news.answering:
                receipt = await alice.peer.submit(
                    gb.LimitOrder("BTC-USD", "buy", price=50, quantity=1)
                )
                await trio.sleep(1)
                assert alice.heard() == []
                if is_told:
                    alice.session.news.note_answered([receipt])
            await trio.sleep(1)
        assert alice.heard() == ["#3 bought 1.0 at 50.0 with your own #1; filled"]


async def test_the_history_is_no_news() -> None:
    store = gb.MemoryStore()
    async with desk(ALICE, store=store) as alice:
        await alice.do("sell 1 50")
        await alice.do("buy 1 50")
    async with desk(ALICE, store=store) as again:
        await trio.sleep(5)
        assert again.told == []


@virtual_time
async def test_repeated_replace_is_answered_after_it_closed_the_order() -> None:
    async with desk(ALICE, alone=True) as alice:
        await alice.do("buy 1 50")
        first = await alice.says("replace 1 reduce 1 id 7")
        assert await alice.says("replace 1 reduce 1 id 7") == first
        with pytest.raises(gb.UsageError, match="nothing is left to replace"):
            await alice.do("replace 1 reduce 1 id 8")
        assert alice.peer.entry_count == 2


@virtual_time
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
