"""`list`, `upgrade` and `network` at the prompt."""

from datetime import timedelta
from pathlib import Path

import pytest
import trio
from compatibility.released.stores import HERE, load_store
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, CAROL, FAST_LINK, MARKETS, MEMBERS, desk, linked

import gossipbook as gb
from gossipbook.cli.prompt.session import Session

pytestmark = virtual_time

ALICE_DECIDES = gb.Genesis("one witness", MARKETS, MEMBERS, witnesses=[ALICE.peer_id])
ABSURD_OFFER = "sell 1 99999999999999999"


async def test_list_command_finds_an_existing_market_ignoring_case() -> None:
    async with desk(ALICE, ALICE_DECIDES) as alice:
        assert await alice.output("list ETH-USD lot 0.5") == [
            "approved, and done: eth-usd is traded"
        ]
        assert alice.peer.genesis.markets == (
            MARKETS[0],
            gb.Market("eth-usd", "1", "0.5", "cancel-resting"),
        )


async def test_symbol_that_matches_two_markets_is_refused_as_ambiguous() -> None:
    genesis = gb.Genesis(
        "alike", [gb.Market("TEA"), gb.Market("Tea")], [ALICE.peer_id], witnesses=[ALICE.peer_id]
    )
    async with desk(ALICE, genesis) as alice:
        with pytest.raises(gb.UsageError, match="'tea' is ambiguous; write TEA or Tea"):
            await alice.do("list tea tick 0.1")
        assert (await alice.do("list Tea tick 0.1")).fields["change"] == "list Tea tick 0.1 lot 1"


async def test_printed_approval_command_keeps_an_explicit_self_trade_policy() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, *others):
        command = (await alice.do("list eth-usd self-trade allow")).fields["change"]
        done = [(await other.do(command)).fields["done"] for other in others]
        assert done == [False, True]


async def test_tick_size_that_would_overflow_a_resting_order_is_refused() -> None:
    async with desk(ALICE, ALICE_DECIDES) as alice:
        await alice.do(ABSURD_OFFER)
        await trio.sleep(1)
        with pytest.raises(gb.UsageError, match="BTC-USD"):
            await alice.do("list btc-usd tick 0.001")
        assert alice.peer.listings == []


async def test_listing_stays_pending_while_a_concurrent_order_blocks_it() -> None:
    async with desk(ALICE, ALICE_DECIDES) as alice:
        await alice.do(ABSURD_OFFER)
        with pytest.raises(gb.GossipbookError, match="approved, but still pending: "):
            await alice.do("list btc-usd tick 0.001")
        reason = alice.peer.why_pending(*alice.peer.listings)
        members = await alice.do("members")
        assert members.lines[-1].text == (
            f"`list BTC-USD tick 0.001 lot 0.1`: approved by alice; pending: {reason}"
        )
        assert members.fields["changes"][0]["reason"] == reason
        await alice.do("cancel all")
        await trio.sleep(1)
        assert (await alice.do("list btc-usd tick 0.001")).fields["done"]


@pytest.mark.parametrize("file", ["original", "written"])
async def test_new_peer_can_trade_in_a_market_added_after_the_genesis(
    tmp_path: Path, file: str
) -> None:
    network = gb.MemoryNetwork(link=FAST_LINK)
    ALICE_DECIDES.save(tmp_path / "original")
    async with linked(ALICE, genesis=ALICE_DECIDES, network=network) as (alice,):
        for line in ("list SOL", "list sol tick 0.1", "sell 1 2.5 in sol"):
            await alice.do(line)
        await alice.do(f"network {tmp_path / 'written'}")
        options = {"transport": network.transport("bob"), "bootstrap": ["alice"]}
        async with desk(BOB, gb.Genesis.load(tmp_path / file), **options) as bob:
            await bob.do("wait caught-up")
            assert (await bob.output("buy 1 2.5 in sol"))[0] == "#1 bought 1 at 2.5 from alice"


# ------------------------------------------------------------------ rounds


async def test_hours_from_now_count_from_the_peers_clock() -> None:
    async with desk(ALICE, ALICE_DECIDES, clock=lambda: 2e9 + trio.current_time()) as alice:
        now = alice.peer.now()
        await alice.do("list opens +30s closes +5m BTC-USD")
        market = alice.peer.genesis.market("BTC-USD")
        assert timedelta(seconds=30) <= market.opens - now < timedelta(seconds=31)
        assert market.closes - market.opens == timedelta(seconds=270)
        with pytest.raises(gb.UsageError, match=r"invalid time '\+5 min': .* write \+30s"):
            await alice.do("list BTC-USD closes +5 min")


async def test_other_witnesses_approve_the_same_time_as_the_one_who_typed_it_from_now() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        answer = await alice.do("list btc-usd closes +5m")
        (pending,) = alice.peer.listings
        await trio.sleep(10)
        (notice,) = bob.notice_texts("members")
        assert f"{pending.market.closes:%Y-%m-%dT%H:%M:%SZ}" in notice
        await bob.do(notice.split("`")[1])
        assert (await carol.do(answer.fields["change"])).fields["done"]
        assert carol.peer.genesis.market("BTC-USD") == pending.market


@pytest.mark.long
async def test_trades_command_shows_a_trade_that_listings_have_pruned() -> None:
    async with desk(ALICE, ALICE_DECIDES) as alice:
        for line in (
            "sell 1 50",
            "buy 1 50",
            *[f"list BTC-USD max-open-orders {cap}" for cap in range(1, 21)],
        ):
            await alice.do(line)
        assert alice.peer.trades("BTC-USD") == []
        title, _, row = await alice.output("trades")
        assert (title, row.split()[2:4]) == ("BTC-USD: 1 trade", ["50.0", "1.0"])


# ------------------------------------------------------------------ the activation


async def test_ledger_of_a_0_3_store_says_where_the_older_trades_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gossipbook.peer.final.billing.Billing.knows_end", lambda *_: True)
    async with load_store(HERE / "0339918" / "archive.db.gz", tmp_path).opening() as peer:
        ledger = await Session(peer).answer("ledger")
    assert "before the network's activation" in ledger.lines[0].text


@pytest.mark.long
async def test_pending_halt_is_announced_as_the_command_halt() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        assert (await alice.do("halt btc-usd")).fields["change"] == "halt BTC-USD"
        await trio.sleep(1)
        assert carol.notice_texts("members") == [
            "alice approves `halt BTC-USD request 1` (closes: not set -> halted); 2 more needed"
        ]
        for witness in (alice, bob, carol):
            await witness.do("list btc-usd tick 0.1")
        await trio.sleep(1)
        assert "`halt BTC-USD`: approved by alice; 2 more needed" in await bob.output("members")
        await bob.do("halt BTC-USD")
        assert (await carol.do("halt BTC-USD")).fields["done"]


async def test_announced_command_works_at_other_witnesses_after_another_revision() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, bob, carol):
        await alice.do("list btc-usd closes 2999-01-01T00:00Z")
        await trio.sleep(1)
        (notice,) = carol.notice_texts("members")
        command = notice.split("`")[1]
        assert command.startswith("list BTC-USD pending ")
        for witness in (alice, bob, carol):
            await witness.do("list btc-usd quantity 5 cash 500")
        await trio.sleep(1)
        assert [(await other.do(command)).fields["done"] for other in (bob, carol)] == [False, True]
        market = alice.peer.genesis.market("BTC-USD")
        assert (market.closes.year, market.funds) == (2999, {None: (5, 500)})


async def test_pending_changes_of_a_members_cash_and_quantity_are_combined() -> None:
    async with linked(ALICE, BOB, CAROL) as witnesses:
        for witness in witnesses:
            await witness.do("list btc-usd member bob cash 800")
            await witness.do("list btc-usd member bob quantity 7")
        await trio.sleep(1)
        assert witnesses[0].peer.genesis.market("BTC-USD").funds == {BOB.peer_id: (7, 800)}


async def test_overruled_witness_is_notified(caplog: pytest.LogCaptureFixture) -> None:
    genesis = gb.Genesis(
        "majority", MARKETS, MEMBERS, witnesses=MEMBERS.values(), quorum="majority"
    )
    async with linked(ALICE, BOB, CAROL, genesis=genesis) as (alice, bob, carol):
        await alice.do("list btc-usd member bob cash 700")
        for witness in (bob, carol):
            await witness.do("list btc-usd member bob cash 800")
        await trio.sleep(1)
        (notice,) = alice.notice_texts("overruled")
        assert notice == (
            "the change of BTC-USD that this witness approved was overruled: another listing has "
            "changed the funds of bob. If you still want it, approve it again"
        )
        (record,) = [record for record in caplog.records if "overruled" in record.message]
        assert (record.levelname, record.market) == ("WARNING", "BTC-USD")


async def test_full_table_of_funds_is_refused_with_advice_for_the_prompt(monkeypatch) -> None:
    monkeypatch.setattr("gossipbook.cli.prompt.listings.MAX_FUNDED_KEYS", 1)
    genesis = gb.Genesis(
        "club",
        [gb.Market("TEA", funds=gb.Funds(5))],
        {"alice": ALICE.peer_id},
        witnesses=[ALICE.peer_id],
    )
    async with desk(ALICE, genesis) as alice:
        with pytest.raises(gb.UsageError, match="no more fit; use `clear funds`"):
            await alice.do("list TEA member alice cash 5")
        assert (await alice.do("list TEA cash 5")).fields["done"]


# ------------------------------------------------------------------ patient markets


@pytest.mark.long
async def test_patient_market_is_shown_keeps_its_term_and_needs_force_for_an_early_halt() -> None:
    async with desk(ALICE, ALICE_DECIDES) as alice:
        assert await alice.output("list W1 patient cash 5 quantity 1") == [
            "approved, and done: W1 is traded",
            "  patient: no -> yes",
            "  funds of each: no limit -> quantity 1, cash 5",
        ]
        await alice.do("list W1 closes 2130-01-31 09:00Z patient")
        await alice.do("list W1 cash 9")
        terms = await alice.do("terms W1")
        assert terms.fields["patient"] is True
        assert terms.lines[-1].text.endswith("orders that arrive late count, until it is halted")
        assert "patient" not in (await alice.do("terms BTC-USD")).fields
        with pytest.raises(gb.UsageError, match="W1 is patient"):
            await alice.do("buy 1 5 in W1 for 10m")
        with pytest.raises(gb.UsageError, match="force"):
            await alice.do("halt W1")
        assert (await alice.output("halt W1 force"))[0] == "approved, and done: W1 is halted"
        assert (await alice.output("terms W1"))[-1].endswith("so its halt is for good")
        with pytest.raises(gb.UsageError, match="halt is for good"):
            await alice.do("reopen W1")
        with pytest.raises(gb.UsageError, match="cannot gain or lose"):
            await alice.do("list BTC-USD patient")


@pytest.mark.long
async def test_witnesses_list_a_patient_market_by_the_printed_command() -> None:
    async with linked(ALICE, BOB, CAROL) as (alice, *others):
        command = (await alice.do("list W1 patient")).fields["change"]
        await trio.sleep(1)
        assert [(await other.do(command)).fields["done"] for other in others] == [False, True]
        assert others[-1].peer.genesis.market("W1").patient
