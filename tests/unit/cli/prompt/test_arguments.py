"""Errors and tab completion for the arguments of prompt commands."""

import pytest
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, desk

import gossipbook as gb
from gossipbook.cli.prompt.arguments import as_options, join_arguments, join_times
from gossipbook.cli.prompt.commands import prompt

pytestmark = virtual_time


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("byu 1 2", "No such command 'byu'. Did you mean 'buy'"),
        ("buy", "Missing argument 'AMOUNT'; see `help buy`"),
        ("buy a 50", "'a' is not a number; write plain digits"),
        ("buy 1,000 50", "'1,000' is ambiguous; write 1000, or 1.000 for a fraction"),
        ("buy 1 50,5", "'50,5' is not a number; write plain digits and a point"),
        ("buy 1 \u0663", "is not a number"),  # a digit of another script
        ("buy 1 2 now", "'now' is not one of 'ioc', 'fok', 'post'"),
        ("buy 1 2 ioc fok", "unexpected extra argument (fok)"),
        ("buy 1 market ioc", "a market order takes no ioc"),
        ('buy 1 2 ref "a in eth-usd', 'ref "a is not quoted properly; write one word, or'),
        ('buy 1 2 ref "\\n"', "without control characters"),
        ("buy 1 2 ref locker 9", "'9' is a spare word; a reference with spaces needs double"),
        ("sell 1 2 ioc ref 'north gate'", 'needs double quotes: ref "two words"'),
        ("buy in BTC-USD 1 2 ref old post office", "'office' is a spare word; a reference"),
        ("buy 1 2 ref job in BTC USD", "'USD' is a spare word; a symbol has no spaces"),
        ("buy 1 2 for 10 m", "'m' is a spare word; `for` takes one word"),
        ("cancel", "Missing argument 'ID...|all'"),
        ("cancel x", "you have no order #x; `orders all` lists"),
        ("cancel all 1 in BTC-USD", "write `in` only after `cancel all`"),
        ("replace 1", "changes nothing; add `price`, `quantity`, `reduce` or `for`"),
        ("replace 1 51", "unexpected extra argument (51)"),
        ("replace 1 price 5 price 6", "price is given twice"),
        ("replace 1 quantity 5 reduce 6", "both set the size"),
        ("book 0", "0 is not in the range"),
        ("orders some", "'some' is not 'all'"),
        ("wait tea", "'tea' is not one of 'seconds'"),
        ("wait peers 0", "0 is not in the range"),
        ("wait peers 1 in BTC-USD", "write `in` only in `wait trades`"),
        ("wait equal now", "unexpected 'now' after `wait equal`"),
        ("help byu", "Did you mean 'buy'"),
        ("buy 1 50.25", "50.25 for BTC-USD is not a multiple of the tick size 0.5; write 50.0 or"),
        ("buy 0.25 50", "is not a multiple of the lot size 0.1; write 0.2 or 0.3"),
        ("buy 1 50 for 10", "'10' is not a duration; write 30s, 10m, 2h or 1d"),
        ("buy 1 market for 10m", "a market order takes no for"),
        ("buy 1 50 id 0", "id"),
        ("buy 1 50 in BTC-USX", "its markets are BTC-USD, eth-usd"),
        ("cancel 2", "you have no order #2; `orders all` lists the known ones"),
        ("join alice", "needs a transport"),
    ],
)
async def test_invalid_line_is_refused_with_remedy(line: str, message: str) -> None:
    async with desk(ALICE) as alice:
        await alice.do("buy 1 1")
        with pytest.raises(gb.UsageError) as caught:
            await alice.do(line)
        assert message in str(caught.value)
        assert alice.peer.entry_count == 1


@pytest.mark.parametrize("line", ["buy 1 2 ref job post", "buy ref job 1 2", "buy 1 ref job 2 gtc"])
async def test_arguments_of_an_order_may_follow_its_options(line: str) -> None:
    async with desk(ALICE) as alice:
        await alice.do(line)
        assert [(order.price, order.ref) for order in alice.peer.orders()] == [(2, "job")]


# ------------------------------------------------------------------ completion

OFFERED = {
    "": list(prompt.commands),
    "b": ["buy", "book", "bill"],
    "xyz": [],
    "buy 1 ": ["market"],
    "buy 1 50 ": ["ioc", "fok", "post", "gtc", "in", "for", "id", "ref"],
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
    "wait equal ": ["within", "in"],
    "wait peers 2 ": ["within", "in"],
    "admit ": ["alice", "bob", "carol"],
    "remove B": ["bob"],
    "admit bob ": ["as", "witness", "no-witness", "force", "request"],
    "replace-key bob ": ["alice", "bob", "carol"],
}


async def test_completion_offers_valid_next_words() -> None:
    async with desk(ALICE) as alice:
        order = gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1)
        receipts = [await alice.peer.submit(order) for _ in range(12)]
        gone = [receipts[at].order_id for at in range(11) if at != 2]
        await alice.peer.submit([gb.CancelOrder(order_id) for order_id in gone])
        offered = {text: alice.session.complete(text) for text in OFFERED}
        assert {
            text: [item.value for item in items] for text, (_, items) in offered.items()
        } == OFFERED
        typed, (first, _, _) = offered["cancel "]
        assert (typed, first.help) == ("", "buy 1.0 at 1.0 in BTC-USD: resting")
        assert offered["cancel #1"][0] == "#1", "the word being typed is completed"


@pytest.mark.parametrize(
    "words",
    [
        ["ledger", "after", "2030-01-31 17:30:00", "before", "2030-02-01 09:00 +01:00"],
        ["fills", "after", "2030-01-31", "5", "in", "TEA"],
        ["list", "closes", "2030-01-31 17:30 UTC", "TEA"],
        ["name", "after", "2030-01-31", "17:30"],
    ],
)
async def test_words_of_a_time_are_joined_up_to_the_next_argument(words: list[str]) -> None:
    assert join_times(" ".join(words).split()) == words


@pytest.mark.parametrize(
    "line",
    [
        *("funds {}", "funds {} --in TEA", "funds --in TEA {}", "funds --in {}"),
        *("position --member {} --in TEA", "ledger --member {} --in TEA", "fills --member {} 5"),
        *("list TEA --member {} --cash 5", "list {} --self-trade allow", "buy 1 2 --in {} --id 3"),
        *("invite {} --for 1h", "invite {} --lost-key", "admit {0} --as {0} --witness --force"),
        *("remove {} --force", "replace-key {0} {0} --force", "name {0} {0}"),
    ],
)
async def test_any_keyword_can_be_a_name_or_a_symbol(line: str) -> None:
    params = [param for command in prompt.commands.values() for param in command.params]
    for keyword in {param.opts[0].removeprefix("--") for param in params}:
        meant = line.format(keyword)
        assert as_options(join_times(meant.replace("--", "").split())) == meant.split()


async def test_member_called_all_has_funds_and_does_not_hide_the_others() -> None:
    members = {"alice": ALICE.peer_id, "all": BOB.peer_id}
    genesis = gb.Genesis(
        "club", [gb.Market("TEA", funds=gb.Funds(5, 50))], members, witnesses=members.values()
    )
    async with desk(ALICE, genesis) as alice:
        for line, shown in [("funds All", ["all"]), ("funds all", ["alice", "all"])]:
            assert [row.split()[1] for row in (await alice.output(line))[1:]] == shown


# ------------------------------------------------------------------ references

REFERENCES = {
    "job-17": '"job-17"',
    "x in eth-usd": '"x in eth-usd"',
    "--in": '"--in"',
    'a") \\': '"a\\") \\\\"',
    "caf\u00e9   #2 bought": '"caf\u00e9 \\u0020 #2 bought"',
    "\u202e\u2028\u200b\u00a0\U000e0041": '"\\u202e\\u2028\\u200b\\u00a0\\udb40\\udc41"',
}


@pytest.mark.parametrize(("ref", "shown"), REFERENCES.items())
async def test_reference_is_one_argument_and_is_shown_as_it_can_be_typed(
    ref: str, shown: str
) -> None:
    async with desk(ALICE) as alice:
        asked = await alice.output(join_arguments(["buy", "1", "5", "ref", ref, "in", "BTC-USD"]))
        assert asked == [f"#1 (ref {shown}) buy 1.0 at 5.0 in BTC-USD: resting"]
        await alice.do(join_arguments([f"buy 1 5 ref {shown} in BTC-USD"]))
        await alice.do(join_arguments(["buy 1 5", "REF", ref]))
        assert [order.ref for order in alice.peer.orders("BTC-USD")] == [ref] * 3
