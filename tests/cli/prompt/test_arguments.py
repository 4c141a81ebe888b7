"""Errors and tab completion for the arguments of prompt commands."""

from __future__ import annotations

import pytest
from cli.desks import ALICE, desk
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.commands import prompt

pytestmark = virtual_time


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
