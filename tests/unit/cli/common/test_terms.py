"""Funds and trading hours at the prompt, and in the commands that read a store afterwards."""

import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner
from support.trio_peers import keypair
from support.virtual_time import run_in_virtual_time, virtual_time
from trio.testing import wait_all_tasks_blocked
from unit.cli.desks import ALICE, BOB, CAROL, FAST_LINK, MEMBERS, Desk, desk, linked

import gossipbook as gb
from gossipbook.cli.app import gossipbook

HEIR = keypair(4)
ROUND = gb.Market("R1", funds={None: gb.Funds(5, 500), BOB.peer_id: gb.Funds(2, 100)})
CLASS = gb.Genesis("class", [ROUND, gb.Market("CASH")], MEMBERS, witnesses=[ALICE.peer_id])
TWO_DECIDE = CLASS.changed(witnesses=[ALICE.peer_id, BOB.peer_id])
NINE, TEN = datetime(2130, 1, 31, 9, tzinfo=UTC), datetime(2130, 1, 31, 10, tzinfo=UTC)


def listed(at: Desk) -> gb.Market:
    return at.peer.genesis.market("R1")


@virtual_time
async def test_available_funds_reflect_trades_and_open_orders() -> None:
    async with linked(ALICE, BOB, genesis=CLASS) as (alice, bob):
        await alice.do("sell 3 10")
        await trio.sleep(1)
        await bob.do("buy 1 10")
        assert await bob.output("funds all") == [
            "market  member  available quantity  available cash",
            "R1      alice                    2             510",
            "R1      bob                      3              90",
            "R1      carol                    5             500",
        ]
        own = {"market": "R1", "peer_id": BOB.peer_id.hex(), "name": "bob"}
        assert (await bob.do("funds")).fields["available"] == [
            {**own, "quantity": "3", "cash": "90"}
        ]
        assert (await bob.do("funds Alice in r1")).fields["available"][0]["cash"] == "510"
        assert await bob.output("funds in cash") == ["CASH has no funds: orders are not limited"]


@virtual_time
async def test_rejection_for_funds_reports_available_amounts() -> None:
    async with desk(ALICE, CLASS) as alice:
        await alice.do("buy 4 100")
        why = "your available funds do not cover it; available: quantity 5, cash 100"
        assert await alice.output("sell 6 200") == [f"#2 sell 6 at 200 in R1: REJECTED, {why}"]
        replaced = await alice.do("replace 1 quantity 6")
        assert replaced.lines[-1].text == f"the replacement was rejected: {why}"
        assert replaced.fields["rejected"] == "insufficient-funds"
        await alice.peer.submit(gb.LimitOrder("R1", "sell", price=200, quantity=7))
        await trio.sleep(1)
        assert alice.notice_texts("order", "rejected") == [
            f"#4 sell 7 at 200 in R1: REJECTED, {why}"
        ]


@virtual_time
@pytest.mark.parametrize(
    ("line", "terms"),
    [
        ("cash 600", {"funds": {**ROUND.funds, None: gb.Funds(5, 600)}}),
        ("member bob quantity 0", {"funds": {**ROUND.funds, BOB.peer_id: gb.Funds(0, 100)}}),
        ("member carol cash 9", {"funds": {**ROUND.funds, CAROL.peer_id: gb.Funds(5, 9)}}),
        ("clear funds", {}),
        ("clear funds cash 7", {"funds": gb.Funds(0, 7)}),
        ("closes 2130-01-31 10:00:00 UTC tick 1", {"funds": ROUND.funds, "closes": TEN}),
        ('closes "2130-01-31 11:00 +0100"', {"funds": ROUND.funds, "closes": TEN}),
        ("tick 0.5", {"funds": ROUND.funds, "tick_size": "0.5"}),
        ("closes 2130-01-31T11:00+01:00", {"funds": ROUND.funds, "closes": TEN}),
    ],
)
async def test_list_command_modifies_only_the_given_market_terms(line: str, terms: dict) -> None:
    async with desk(ALICE, CLASS) as alice:
        assert (await alice.do(f"list r1 {line}")).fields["done"]
        assert listed(alice) == gb.Market("R1", **terms)


@virtual_time
async def test_invalid_terms_are_refused_with_remedy_and_not_signed() -> None:
    later = gb.Market("R1", funds=ROUND.funds, opens=NINE, closes=TEN)
    refusals = {
        "list R1 closes 2130-01-31T11:00": "it has no time zone; write 2030",
        "list R1 closes 10m": "a time from now is a +",
        "list R1 closes 2130-01-31 17.30 +01:00": "17.30 could mean a fraction of an hour",
        "list R1 closes 2130-01-31 17:30 CET": "the zone name CET can stand for",
        "list R1 closes 2130-01-31T08:00Z": "would not open before it closes",
        "list R1 opens 2130-01-31T11:00Z": "give both times, or add `clear opens`",
        "list R1 cash 0.5": "cash 0.5 for R1 is not a multiple",
        "list R1 cash -1": "is not a number",
        "list R1 member bob": "`member` needs an amount",
        "list R1 member dave cash 1": "unknown member 'dave'",
        "list R1 clear hours": "use any of funds, opens, closes",
        "list R1 pending 1234": "no listing '1234' of R1 is pending",
        "list R1 pending 1234 cash 5": "remove the other options",
        "halt R2": "its markets are",
        "reopen CASH": "CASH is open",
    }
    async with desk(ALICE, CLASS.changed(markets=[later, gb.Market("CASH")])) as alice:
        for line, message in refusals.items():
            with pytest.raises(gb.UsageError, match=re.escape(message)):
                await alice.do(line)
        assert alice.peer.entry_count == 0
        assert (await alice.output("buy 1 1"))[0].endswith("it opens at 2130-01-31T09:00:00Z")


@virtual_time
async def test_funds_reduction_is_refused_if_it_would_overdraw_a_member() -> None:
    async with desk(ALICE, CLASS) as alice:
        await alice.do("buy 4 100")
        await trio.sleep(1)
        with pytest.raises(gb.UsageError, match=r"would overdraw alice, .* need cash=400"):
            await alice.do("list R1 cash 399")


@virtual_time
async def test_idle_peer_shows_that_a_market_has_closed() -> None:
    async with desk(ALICE, CLASS) as alice:
        await alice.do("buy 1 1")
        closes = alice.peer.orders()[0].time + timedelta(minutes=1)
        await alice.do(f"list R1 closes {closes.isoformat()}")
        await trio.sleep(55)
        assert (await alice.do("terms")).fields["state"] == "open"
        await trio.sleep(6)
        assert (await alice.do("terms")).fields["state"] == "closed"
        assert "the market is closed since 20" in (await alice.output("buy 1 1"))[0]


@virtual_time
async def test_funds_command_shows_funded_keys_that_never_traded() -> None:
    market = gb.Market("R1", funds={BOB.peer_id: gb.Funds(2, 100)})
    async with desk(ALICE, gb.Genesis("open", [market])) as alice:
        rows = (await alice.do("funds all")).fields["available"]
        assert {row["peer_id"]: row["cash"] for row in rows}[BOB.peer_id.hex()] == "100"


@virtual_time
async def test_market_symbol_may_equal_a_keyword_of_the_list_command() -> None:
    async with desk(ALICE, CLASS) as alice:
        assert (await alice.do("buy 1 1 in CASH for 10m")).fields["order"]["market"] == "CASH"
        assert (await alice.do("list cash cash 5")).fields["done"]


@pytest.mark.long
@virtual_time
async def test_halting_and_reopening_work_with_staggered_approvals() -> None:
    async with linked(ALICE, BOB, genesis=TWO_DECIDE) as (alice, bob):
        await bob.do("sell 1 10")
        assert not (await alice.do("halt r1")).fields["done"]
        await trio.sleep(5)
        assert await bob.output("halt R1") == [
            "approved, and done: R1 is halted",
            "  closes: not set -> halted",
        ]
        assert (await bob.output("buy 1 1"))[0].endswith("closed; the witnesses have halted it")
        assert await bob.output("terms") == [
            "R1 is halted; tick 1, lot 1, self-trade allow",
            "  opens            not set",
            "  closes           halted",
            "  funds of bob     quantity 2, cash 100",
            "  funds of others  quantity 5, cash 500",
        ]
        markets = await bob.do("markets")
        assert [line.text.split()[-1] for line in markets.lines] == ["state", "halted", "open"]
        assert markets.fields["markets"][0]["funds"][0] == {
            "peer_id": None,
            "quantity": "5",
            "cash": "500",
        }
        for witness in (bob, alice):
            await trio.sleep(5)
            await witness.do("reopen R1")
        assert listed(alice) == ROUND and not bob.peer.orders()
        await wait_all_tasks_blocked()  # another task collects the notices
        assert alice.notice_texts("terms", "network") == [
            "R1 has new terms, and is halted: closes: not set -> halted",
            "R1 has new terms, and is open: closes: halted -> not set",
        ]


@virtual_time
async def test_listing_proposed_by_api_can_be_approved_at_the_prompt() -> None:
    market = gb.Market("R1", "0.5", funds={CAROL.peer_id: gb.Funds(1, "0.5")}, closes=TEN)
    async with linked(ALICE, BOB, genesis=TWO_DECIDE) as (alice, bob):
        await alice.peer.approve(gb.ListMarket(market, clear="funds"))
        await trio.sleep(1)
        members = await bob.do("members")
        assert sorted(line.text for line in members.lines[-5:]) == [
            "  closes: not set -> 2130-01-31T10:00:00Z",
            "  funds of bob: quantity 2, cash 100 -> not set",
            "  funds of carol: not set -> quantity 1, cash 0.5",
            "  funds of others: quantity 5, cash 500 -> nothing",
            "  tick: 1 -> 0.5",
        ]
        assert (await bob.do(members.fields["changes"][0]["command"])).fields["done"]
        assert listed(bob) == market


@virtual_time
async def test_replacement_key_inherits_name_and_funds() -> None:
    async with desk(ALICE, CLASS) as alice:
        await alice.do(f"replace-key bob {HEIR.peer_id.hex()}")
        old = BOB.peer_id.hex()
        for line in (f"funds {old}", f"list R1 member {old} cash 1"):
            with pytest.raises(gb.UsageError, match="write bob for the member's latest key"):
                await alice.do(line)
        await alice.do("list R1 member bob cash 150")
        assert alice.peer.available("R1", HEIR.peer_id) == gb.Funds(2, 150)


@virtual_time
async def test_fork_notice_explains_how_to_recover_funds() -> None:
    async with desk(ALICE, CLASS) as alice:
        fork = gb.ForkProven(gb.ForkProof(ALICE.peer_id, 4, None, None))
        assert "`replace-key OLD NEW`" in alice.session.news.of_peer(fork)[0].line.text


# ------------------------------------------------------------------ the store afterwards


async def write_store(store: Path) -> None:
    """Write a store with trades by bob and by his replacement key, followed by a market halt."""
    network = gb.MemoryNetwork(link=FAST_LINK)
    options = {"store": store, "keep": "all", "alone": True}
    async with desk(ALICE, CLASS, transport=network.transport("alice"), **options) as alice:
        await alice.do("sell 2 10")
        async with desk(BOB, CLASS, transport=network.transport("bob"), bootstrap=["alice"]) as bob:
            for line in ("wait caught-up", "buy 2 10", "buy 9 10", "wait seconds 1"):
                await bob.do(line)
        for line in (f"replace-key bob {HEIR.peer_id.hex()}", "buy 9 20"):
            await alice.do(line)
        joining = {"transport": network.transport("heir"), "bootstrap": ["alice"]}
        async with desk(HEIR, CLASS, **joining) as heir:
            for line in ("wait caught-up", "sell 5 20", "sell 4 20", "wait seconds 1"):
                await heir.do(line)
        for line in ("halt R1", "buy 1 1", "wait seconds 5"):
            await alice.do(line)
        assert (await alice.do("status")).fields["final_trades"] == 2


def run(*arguments: object) -> str:
    result = CliRunner().invoke(gossipbook, [str(argument) for argument in arguments])
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.long
def test_store_commands_support_funds_replaced_keys_and_halts(
    tmp_path: Path,
) -> None:
    store, tape = tmp_path / "alice.db", tmp_path / "class.tape"
    run_in_virtual_time(write_store, store)
    audit = json.loads(run("audit", store, "--json"))
    assert audit["sound"] and audit["complete"] and audit["markets"][0]["trades"] == 2
    rows = [json.loads(line) for line in run("trades", store, "--net", "--json").splitlines()]
    assert {row["member_key"]: (row["quantity"], row["cash"]) for row in rows} == {
        ALICE.peer_id.hex(): ("2", "-60"),
        HEIR.peer_id.hex(): ("-2", "60"),  # with the 2 that bob's first key bought for 20
    }
    assert HEIR.peer_id.hex() in run("members", store)
    run("record", store, "--output", tape)
    replayed = run("replay", tape)
    assert re.search(r"(?m)^R1 +7 +2 +3 ", replayed), "commands, trades, rejections"
    assert audit["book_root"] in replayed
