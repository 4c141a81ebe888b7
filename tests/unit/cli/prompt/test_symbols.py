"""Families at the prompt: typed symbols, the current market, summaries and notifications."""

import re
from datetime import timedelta

import pytest
import trio
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, FAMILIES, ITEMS, SLOTS, desk, linked
from unit.cli.prompt.test_pipe import each

import gossipbook as gb
from gossipbook.cli.prompt.pipe import Pipe
from gossipbook.cli.prompt.symbols import resolve_symbol

pytestmark = virtual_time

EQUAL_PEERS = gb.Genesis("items", [ITEMS])
FIRST, SECOND = "CPU/2026-01-01T00:15", "CPU/2026-01-01T00:30"
WITH_SLOTS = gb.Genesis("slots", [SLOTS], [ALICE.peer_id])


async def test_exact_symbol_wins_over_one_in_another_case_and_over_a_relative_slot() -> None:
    markets = [ITEMS, SLOTS, gb.Market("item/USD"), gb.Market("CPU/next+2")]
    meant = {
        "ITEM/usd": "ITEM/usd",
        "Item/usd": "item/USD",
        "Item/Nail": "ITEM/Nail",
        "item/*": "ITEM/*",
        "ITEM/next": "ITEM/next",
        "cpu/NEXT+1": SECOND,
        "CPU/next+2": "CPU/next+2",
    }
    async with desk(ALICE, gb.Genesis("cases", markets, [ALICE.peer_id])) as alice:
        assert {typed: resolve_symbol(alice.peer, typed) for typed in meant} == meant


@pytest.mark.parametrize("failing", ["markt ITEM/nail", "markets ITEM/nail", "market ITEM/a b"])
async def test_script_orders_nothing_after_a_failed_change_of_item(failing: str) -> None:
    async with desk(ALICE, EQUAL_PEERS) as alice:
        lines = ["market ITEM/sword", "buy 1 900", failing, "buy 1 5"]
        await Pipe(None).answer(alice.session, each(lines))
        assert [order.price for order in alice.peer.orders()] == [900]


async def test_terminal_begins_in_the_next_slot_and_follows_unless_it_was_over() -> None:
    async with desk(ALICE, WITH_SLOTS) as alice:
        selection = alice.session.selection
        assert alice.session.summary().endswith("CPU/* - / -")
        selection.begin()
        assert (selection.follow(), selection.symbol) == (False, FIRST)
        await trio.sleep(15 * 60)
        assert (selection.follow(), selection.symbol) == (True, SECOND)
        await alice.do("market CPU/next-1")
        assert (selection.follow(), selection.symbol) == (False, FIRST)


async def test_equal_peers_see_the_item_and_both_references_and_each_position() -> None:
    async with linked(ALICE, BOB, genesis=EQUAL_PEERS) as (alice, bob):
        await alice.do("sell 2 900 in ITEM/sword ref mine")
        await alice.do("sell 9 5 in ITEM/nail")
        await bob.do("wait entries 2")
        await bob.do('buy 1 900 in ITEM/sword ref "\\u202eBUSTED\\u2028"')
        await bob.do("buy 3 5 in ITEM/nail")
        await trio.sleep(1)
        other = BOB.peer_id.hex()[:8]
        shown = '(ref "\\u202eBUSTED\\u2028")'
        assert alice.notice_texts("trade") == [
            f'#1 (ref "mine") sold 1 at 900 to {other} {shown} in ITEM/sword; 1 left',
            f"#2 sold 3 at 5 to {other} in ITEM/nail; 6 left",
        ]
        _, fields = await alice.do("position")
        held = [(row["market"], row["cash"]) for row in fields["positions"]]
        assert held == [("ITEM/nail", "15"), ("ITEM/sword", "900")] and "incomplete" not in fields
        _, offered = alice.session.complete("book in item/s")
        assert [item.value for item in offered] == ["ITEM/sword"]
        with pytest.raises(gb.UsageError, match="1 of 2 trades"):
            await alice.do("wait trades 2 in ITEM/nail within 1")
        for side in ("buy", "sell"):
            await alice.peer.submit([gb.LimitOrder("ITEM/pin", side, price=1, quantity=1)] * 50)
        _, fields = await alice.do("position")
        assert [row["market"] for row in fields["positions"]] == ["ITEM/pin"]
        assert fields["incomplete"] == ["ITEM/*"]


async def test_final_fills_of_all_markets_come_once_and_pruned_trades_still_count() -> None:
    async with linked(ALICE, BOB, genesis=FAMILIES.changed(checkpoint_every=2)) as (alice, bob):
        for symbol in ("ITEM/sword", FIRST):
            await alice.do(f"sell 1 9 in {symbol} ref mine")
            await bob.do(f"buy 1 9 in {symbol} ref hers")
            await trio.sleep(1)
        for _ in range(8):
            await alice.peer.place(gb.MarketOrder("ITEM/nail", "buy", quantity=1))
        assert not alice.peer.trades("ITEM/sword")
        assert await alice.output("wait trades 1 in ITEM/sword within 0") == ["1 of 1 trades"]
        assert (await alice.output("order 1"))[1].startswith("id: ITEM/sword/")
        pages, line = [], "final-fills 1"
        for _ in range(3):
            _, fields = await alice.do(line)
            pages += [(fill["market"], fill["ref"], fill["other_ref"]) for fill in fields["fills"]]
            line = f"final-fills 1 from {fields['cursor']}"
        assert sorted(pages) == [(FIRST, "mine", "hers"), ("ITEM/sword", "mine", "hers")]
        assert (await alice.output("final-fills after 2030-01-31"))[0] == "no further final fills"


async def test_bill_fails_instead_of_waiting_for_ever_for_an_absent_witness() -> None:
    async with desk(BOB, FAMILIES, alone=True) as bob:
        await bob.do("buy 1 9 in ITEM/sword")
        with pytest.raises(gb.GossipbookError, match="still uncertain after 30 s"):
            await bob.do("bill in ITEM/sword")


async def test_full_id_of_an_order_in_a_slot_is_not_taken_for_an_invitation() -> None:
    async with desk(ALICE, WITH_SLOTS) as alice:
        _, fields = await alice.do("buy 1 9 in CPU/next")
        await alice.do(f"cancel {fields['order']['id']}")
        assert alice.peer.orders() == []


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("position in ITEM/sword", "the command `bill` sums"),
        ("book in CPU/*", "or write CPU/next$"),
        ("final-fills from x", "leave out `from`"),
        ("symbols TEA/*", "`markets` shows"),
        ("book in TEA/green", "as by --family"),
    ],
)
async def test_error_names_a_remedy_that_needs_no_python(line: str, remedy: str) -> None:
    async with desk(ALICE, FAMILIES.changed(markets=[ITEMS, SLOTS, gb.Market("TEA/*")])) as alice:
        with pytest.raises(gb.UsageError, match=remedy):
            await alice.do(line)


@pytest.mark.long
async def test_gap_in_the_final_fills_names_words_that_get_past_it() -> None:
    genesis = FAMILIES.changed(checkpoint_every=16)
    pair = [gb.LimitOrder("ITEM/pin", side, price=1, quantity=1) for side in ("buy", "sell")]
    async with desk(ALICE, genesis, keep_trades=timedelta(seconds=25)) as alice:
        for _ in range(9):
            await alice.peer.place(pair * 8)
            await trio.sleep(10)
        with pytest.raises(gb.HistoryUnavailable) as caught:
            await alice.do("final-fills")
        (advised,) = re.findall("write `(.*)`", str(caught.value))
        assert (await alice.do(f"final-fills {advised}")).fields["fills"]
