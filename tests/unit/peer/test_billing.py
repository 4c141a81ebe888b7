"""``Peer.bill``: what it sums, what it waits for, and the warnings of reads that do not wait."""

from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from decimal import Decimal

import pytest
import trio
from support.classroom import CLASS, FOUNDERS, IDS, classroom
from support.scenario import limit
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.replica.history.pruned import PrunedHistory
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.roster import Roster
from gossipbook.gossip.catch_up import CatchUp
from gossipbook.market_data import Position

pytestmark = virtual_time

NOTHING = Position()


def bought(quantity, spent):
    return Position(bought=Decimal(quantity), spent=Decimal(spent))


async def waits(call):
    with trio.move_on_after(12) as scope:
        await call
    return scope.cancelled_caught


def logged(caplog, text):
    return [record.message for record in caplog.records if text in record.message]


# ------------------------------------------------------------------ sums


async def test_bill_covers_all_keys_of_a_member_from_any_trade_on():
    async with classroom("ann", "bob") as (room, ann, _):
        await room.trade("bob", 3, 40)
        bob = await room.replace_key("bob", "new bob")
        await room.trade("new bob", 1, 41)
        assert await bob.bill("ONE") == await bob.bill("ONE", 0) == bought(4, 161)
        for member in ("bob", "BOB", IDS["bob"], IDS["new bob"], IDS["bob"].hex()):
            assert await ann.bill("ONE", member=member) == bought(4, 161)
            assert await ann.bill("ONE", 1, member=member) == bought(1, 41)
        assert await bob.bill("ONE", 2) == await bob.bill("TWO") == NOTHING
        assert await bob.bill("ONE", member="cat") == NOTHING
        assert (await bob.bill("ONE", member="ann")).cash == 161
        assert bob.position("ONE") == bought(4, 161)
        for member in ("bob", "BOB", IDS["bob"], IDS["new bob"], IDS["bob"].hex()):
            assert ann.position("ONE", member, final=True) == bought(4, 161)


async def test_bill_refuses_what_it_cannot_answer():
    async with gb.open_peer(gb.Genesis("open", [gb.Market("ONE")]), keypair(1)) as peer:
        with pytest.raises(gb.NoFinality):
            await peer.bill("ONE")
    async with classroom("ann") as (_, ann):
        with pytest.raises(gb.UnknownMarket):
            await ann.bill("THREE")
        for start in (-1, 1.0, "0"):
            with pytest.raises(gb.UsageError, match="invalid start="):
                await ann.bill("ONE", start)
        for member in (b"short", 7, keypair(1)):
            with pytest.raises(gb.UsageError, match="invalid member="):
                await ann.bill("ONE", member=member)
        for member in ("dan", IDS["new bob"]):
            with pytest.raises(gb.UsageError, match="unknown member"):
                await ann.bill("ONE", member=member)
        with trio.CancelScope() as scope:
            scope.cancel()
            await ann.bill("ONE")
        assert scope.cancelled_caught
    with pytest.raises(gb.PeerClosed):
        await ann.bill("ONE")


@pytest.mark.long
async def test_only_a_bill_from_a_later_trade_needs_ledger_blocks():
    async with classroom() as (room,):
        ann = await room.start("ann", keep_trades=timedelta(seconds=5))
        for _ in range(8):
            await ann.place([limit("sell", 5), limit("buy", 5)] * 8)
            await trio.sleep(10)
        assert await ann.bill("ONE") == await ann.bill("ONE", 0) == Position(64, 64, 320, 320)
        assert await ann.bill("ONE", 63) == Position(1, 1, 5, 5)
        with pytest.raises(gb.HistoryUnavailable, match="lacks trades"):
            await ann.bill("ONE", 1)


@pytest.mark.parametrize(("since", "first"), [(0, 2), (1, 0), (1, 2)])
async def test_whole_bill_is_refused_if_the_first_totals_are_lost(monkeypatch, since, first):
    async with classroom("ann", "bob") as (room, ann, _):
        await room.trade("bob", 3, 40)
        snapshot = ann.replica.queries.ledger("ONE")._replace(first=first)
        monkeypatch.setattr(ann.replica.queries, "ledger", lambda _: snapshot)
        monkeypatch.setattr(PrunedHistory, "since", since)
        if since and first:
            with pytest.raises(gb.HistoryForgotten, match="Give start=2"):
                await ann.bill("ONE")
        else:
            assert (await ann.bill("ONE")).cash == 120


# ------------------------------------------------------------------ the latest seals


async def test_bill_waits_until_the_peer_has_caught_up(caplog):
    async with classroom("ann", "bob") as (room, ann, bob):
        await bob.place(limit("buy", 20, 5))
        await room.close("bob")
        await ann.place(limit("sell", 20, 5))
        room.network.partition(["ann"])
        bob = await room.start("bob")
        assert await waits(bob.bill("ONE"))
        (line,) = logged(caplog, "bill")
        assert line.startswith("a bill of ONE is waiting: this peer has not caught up; the host")
        room.network.heal()
        assert await bob.bill("ONE") == bought(5, 100)


async def test_peer_that_knows_no_other_has_no_bill():
    halted = CLASS.changed(markets=[gb.Market("ONE", closes=gb.HALTED)])
    async with gb.open_peer(halted, keypair(2), alone=True) as bob:
        assert bob.caught_up and await waits(bob.bill("ONE"))
        assert bob.entry_count == 0


async def test_waiting_bill_fails_when_its_peer_closes():
    async with classroom("bob") as (room, bob), trio.open_nursery() as nursery:

        async def bill():
            with pytest.raises(gb.PeerClosed):
                await bob.bill("ONE")

        nursery.start_soon(bill)
        await trio.sleep(1)
        await room.close("bob")


async def test_sole_witness_needs_no_link_unless_its_store_is_in_doubt():
    async with classroom("ann", "bob") as (room, ann, _):
        await room.trade("bob", 3, 40)
        await room.close("bob")
        await until(lambda: not ann.caught_up, "the last link is gone")
        assert await ann.bill("ONE", member="bob") == bought(3, 120)
        await room.close("ann")
        ann = await room.start("ann")
        assert await ann.bill("ONE", member="bob") == bought(3, 120)
        assert ann.entry_count == 2, "it signs nothing"
        await room.close("ann")
        ann = await room.start("ann", alone=False)
        assert await waits(ann.bill("ONE", member="bob"))


@pytest.mark.long
async def test_absent_members_that_find_only_each_other_wait_for_a_seal():
    async with classroom("ann", "bob", "cat") as (room, ann, bob, _):
        await bob.place(limit("buy", 20, 5))
        assert await bob.bill("ONE") == NOTHING and bob.entry_count == 1, "it signs nothing"
        await room.close("bob")
        await room.close("cat")
        await ann.place(limit("sell", 20, 5))
        await room.close("ann")
        await room.start("cat")
        bob = await room.start("bob", dials="cat")
        await bob.wait_until_caught_up()
        assert await waits(bob.bill("ONE")) and await waits(bob.bill("ONE"))
        assert bob.entry_count == 2, "one entry serves both calls"
        assert await waits(bob.ledger("ONE"))
        await room.start("ann")
        assert await bob.bill("ONE") == bought(5, 100)


@pytest.mark.long
async def test_members_that_have_seen_the_close_need_no_witness():
    async with classroom("ann", "bob", "cat") as (room, _, _, cat):
        await room.trade("bob", 3, 40)
        await room.set_close()
        await room.close("ann")
        await trio.sleep(5)
        assert await cat.bill("ONE", member="bob") == bought(3, 120)


@pytest.mark.long
async def test_bill_waits_for_own_orders_but_not_for_cancels():
    genesis = CLASS.changed(witnesses=[*FOUNDERS.values()])
    async with classroom("ann", "bob", "cat", genesis=genesis) as (room, ann, bob, _):
        await ann.place(limit("sell", 20, 5))
        await bob.submit(limit("buy", 20, 1))
        assert await bob.bill("ONE") == bought(1, 20)
        await bob.submit(limit("buy", 20, 1))
        assert (await bob.bill("ONE", 1, member="ann")).cash == 20
        resting = await bob.place(limit("buy", 10, 1))
        await room.close("cat")
        await bob.submit(gb.CancelOrder(resting.receipt.order_id))
        assert await bob.bill("ONE") == bought(2, 40)
        await bob.submit(limit("buy", 20, 1))
        assert await waits(bob.bill("ONE"))


async def test_later_orders_do_not_delay_a_bill():
    async with classroom("ann", "bob") as (room, _, bob), trio.open_nursery() as nursery:
        room.network.set_link(gb.Link(latency=(0.2, 0.2)))

        async def quote():
            while True:
                await bob.submit(limit("buy", 1))
                await trio.sleep(0.1)

        nursery.start_soon(quote)
        await trio.sleep(0.5)
        with trio.fail_after(2):
            assert await bob.bill("ONE") == NOTHING
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_bill_waits_until_the_ledger_reaches_its_start(caplog):
    async with classroom("ann", "bob") as (room, ann, _):
        await room.trade("bob", 1, 5)
        assert await waits(ann.bill("ONE", 2))
        assert logged(caplog, "start=2 lies beyond this peer's ledger, which has 1 trades")
        await room.trade("bob", 1, 5)
        assert await ann.bill("ONE", 2) == NOTHING


# ------------------------------------------------------------------ one's own bill without a link


async def leave_after_close(room, *, halts=True):
    await room.trade("bob", 3, 40)
    await room.running["bob"].place(limit("buy", 1))
    await room.set_close(gb.HALTED if halts else room.running["ann"].now() + timedelta(seconds=4))
    await room.running["bob"].wait_until_closed("ONE")


@pytest.mark.long
@pytest.mark.parametrize("halts", [True, False])
@pytest.mark.parametrize("restarts", [True, False])
async def test_own_bill_needs_no_link_after_the_close(halts, restarts):
    async with classroom("ann", "bob") as (room, _, bob):
        await leave_after_close(room, halts=halts)
        await room.close("ann")
        if restarts:
            await room.close("bob")
            bob = await room.start("bob")
        await trio.sleep(5)
        assert await bob.bill("ONE") == await bob.bill("ONE", member="bob") == bought(3, 120)
        assert await bob.bill("ONE", 9) == NOTHING
        assert await waits(bob.bill("ONE", member="ann"))
        assert await waits(bob.bill("TWO")), "that market has not closed"


@pytest.mark.long
@pytest.mark.parametrize("order", ["none", "resting", "unsealed"])
async def test_own_bill_needs_a_link_again_after_an_order_in_the_next_round(order):
    async with classroom("ann", "bob") as (room, _, bob):
        await leave_after_close(room)
        await room.reopen()
        if order == "resting":
            await bob.place(limit("buy", 40))
        await room.close("ann")
        await trio.sleep(5)
        if order == "unsealed":
            await bob.submit(limit("buy", 40))
        assert await waits(bob.bill("ONE")) == (order != "none")


async def test_store_from_a_backup_gives_no_bill_without_a_link():
    async with classroom("ann", "bob") as (room, _, _):
        await leave_after_close(room)
        await room.close("bob")
        await room.close("ann")
        bob = await room.start("bob")
        signing = bob.running.finality.signing
        signing.findings = replace(signing.findings, is_log_damaged=True)
        assert await waits(bob.bill("ONE"))


@pytest.mark.long
@pytest.mark.parametrize("returns_as", ["bob", "new bob"])
async def test_empty_store_does_not_stop_at_an_earlier_close(returns_as):
    genesis = CLASS.changed(checkpoint_every=4096)
    async with classroom("ann", "bob", genesis=genesis) as (room, _, _):
        await leave_after_close(room)
        await room.reopen()
        await room.trade("bob", 1, 40)
        await room.close("bob")
        if returns_as != "bob":
            await room.approve(gb.Replace(IDS["bob"], IDS[returns_as]))
        room.stores["bob"] = gb.MemoryStore()
        bob = await room.start(returns_as, rejoin=True)
        assert await bob.bill("ONE") == bought(4, 160)


@pytest.mark.long
async def test_history_that_was_fetched_without_catching_up_gives_no_bill(monkeypatch):
    async with classroom("ann", "bob") as (room, _, _):
        await leave_after_close(room)
        await room.close("bob")
        monkeypatch.setattr(CatchUp, "_holds_due", lambda *_: True)  # as with a slow clock
        room.stores["bob"] = gb.MemoryStore()
        bob = await room.start("bob", rejoin=True)
        assert await waits(bob.bill("ONE"))
        assert bob.genesis.market("ONE").closes == gb.HALTED
        await room.close("ann")
        assert await waits(bob.bill("ONE"))


@pytest.mark.long
async def test_key_that_knows_of_its_replacement_has_no_bill_without_a_link():
    async with classroom("ann", "bob") as (room, _, bob):
        await leave_after_close(room)
        await room.approve(gb.Replace(IDS["bob"], IDS["new bob"]))
        await room.close("ann")
        assert bob.keys_of(bob.peer_id) == (IDS["new bob"], IDS["bob"])
        with suppress(gb.NotAMember):  # once another peer has refused it
            assert await waits(bob.bill("ONE"))


# ------------------------------------------------------------------ the member's keys


@pytest.mark.long
@pytest.mark.parametrize("has_traded", [True, False])
async def test_bill_waits_for_the_roster_after_a_state_sync(monkeypatch, caplog, has_traded):
    async with classroom("ann", "bob") as (room, _, _):
        if has_traded:
            await room.trade("bob", 3, 40)
        await room.replace_key("bob", "new bob")
        await room.trade("new bob", 1, 40)
        with monkeypatch.context() as patch:
            patch.setattr(Roster, "held_statements", lambda _: [])  # nothing is repeated
            await room.prune()
            cat = await room.start("cat")
            assert await waits(cat.bill("ONE", member=IDS["bob"]))
            assert logged(caplog, f"Replace or Remove of {IDS['bob'].hex()}")
            assert await waits(cat.bill("ONE", member=IDS["new bob"])) == has_traded
        await room.prune()
        expected = bought(4, 160) if has_traded else bought(1, 40)
        assert await cat.bill("ONE", member=IDS["new bob"]) == expected


async def test_bill_waits_for_a_member_whose_admission_is_in_transit():
    async with classroom("ann", "bob") as (_, ann, bob):
        await ann.approve(gb.Admit(IDS["new bob"]))
        assert await bob.bill("ONE", member=IDS["new bob"]) == NOTHING


async def test_bill_waits_for_the_totals_of_pruned_trades():
    async with classroom("ann") as (_, ann):
        ann.replica.pruned_history.is_certified = False
        assert await waits(ann.bill("ONE"))


async def test_bill_waits_for_a_deferred_replay(monkeypatch):
    async with classroom("ann") as (_, ann):
        monkeypatch.setattr(SealedReplica, "has_work_before_tail", True)
        with trio.move_on_after(0.1) as scope:
            await ann.bill("ONE")
        monkeypatch.undo()
        assert scope.cancelled_caught


# ------------------------------------------------------------------ warnings


@pytest.mark.long
async def test_ledger_warns_of_a_page_that_may_be_short(caplog):
    async with classroom("ann", "bob") as (room, ann, bob):
        await room.trade("bob", 1, 5)
        (trade,) = await bob.ledger("ONE")
        room.network.partition(["ann"])
        await trio.sleep(60)
        await ann.ledger("ONE")
        await bob.ledger("ONE", limit=1)
        await bob.ledger("ONE", 0, before=trade.time)
        assert not logged(caplog, "may lack")
        for count, pause_s in ((1, 59), (1, 61), (2, 0)):
            await bob.ledger("ONE", 0, before=bob.now())
            assert len(logged(caplog, "ledger of ONE may lack the newest final trades")) == count
            await trio.sleep(pause_s)
        for symbol in "ONE", "TWO":  # an empty page would say that there is no more
            assert await waits(bob.ledger(symbol, before=trade.time))
        assert len(logged(caplog, "may lack")) == 2


# ------------------------------------------------------------------ ranges, outages and halts


async def test_bill_with_an_end_is_the_same_at_every_peer_and_time(caplog):
    async with classroom("ann", "bob") as (room, ann, bob):
        for price in (40, 41, 42):
            await room.trade("bob", 1, price)
        assert await bob.bill("ONE", end=2) == bought(2, 81)
        assert await ann.bill("ONE", 1, end=2, member="bob") == bought(1, 41)
        assert await bob.bill("ONE", 2, end=2) == await bob.bill("ONE", end=0) == NOTHING
        assert await waits(bob.bill("ONE", 2, end=4))
        assert logged(caplog, "end=4 lies beyond this peer's ledger, which has 3 trades")
        for price in (43, 44):
            await room.trade("bob", 1, price)
        assert await bob.bill("ONE", 2, end=4) == bought(2, 85)
        for end in (1, -1, 2.0, "3"):
            with pytest.raises(gb.UsageError, match="invalid end="):
                await bob.bill("ONE", 2, end=end)


@pytest.mark.long
async def test_bill_with_an_end_reads_no_later_block(monkeypatch):
    async with classroom("ann") as (_, ann):
        for _ in range(8):
            await ann.place([limit("sell", 5), limit("buy", 5)] * 8)
            await trio.sleep(1)
        load, loaded = ann._driver.ledger.load, []

        async def watched(reference):
            loaded.append(reference.span.first)
            return await load(reference)

        monkeypatch.setattr(ann._driver.ledger, "load", watched)
        assert await ann.bill("ONE", 3, end=13) == Position(10, 10, 50, 50)
        assert loaded and max(loaded) < 13


@pytest.mark.long
@pytest.mark.parametrize("outage_s", [3, 30])
async def test_bill_that_waits_through_an_outage_covers_all_its_trades(outage_s):
    genesis = CLASS.changed(checkpoint_every=16_384)
    async with classroom("ann", "bob", genesis=genesis) as (room, ann, bob):
        bid = await bob.submit(limit("buy", 10, 100))
        while ann.order(bid.order_id) is None:
            await trio.sleep(0.0005)
        room.network.partition(["bob"])

        async def trade_and_heal():
            for _ in range(40):
                await ann.place(limit("sell", 10))
            await trio.sleep(outage_s)
            room.network.heal()

        assert not bob.is_final(bid)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trade_and_heal)
            assert await bob.bill("ONE") == bought(40, 400)


@pytest.mark.long
async def test_member_that_announces_seals_and_sends_none_delays_one_bill(monkeypatch):
    async with classroom("ann", "bob", "cat") as (room, _, bob, cat):
        await room.trade("bob", 1, 40)
        honest = cat.running._anti_entropy.comparison
        monkeypatch.setattr(
            cat.running._anti_entropy, "comparison", lambda: honest()._replace(seal_number=10**6)
        )
        await until(lambda: bob.running.link_to(cat.peer_id).seal_number == 10**6, "cat has lied")
        times_s = [trio.current_time()]
        for _ in range(2):
            assert await bob.bill("ONE") == bought(1, 40)
            times_s.append(trio.current_time())
        assert 9 < times_s[1] - times_s[0] < 11 and times_s[2] - times_s[1] < 0.1


async def test_guest_that_has_awaited_a_halt_bills_its_resting_order_without_the_host():
    async with classroom("ann", "bob") as (room, ann, bob):
        await ann.place(limit("sell", 40, 3))
        await bob.place(limit("buy", 50, 5))
        await ann.approve(gb.ListMarket(gb.Market("ONE", closes=gb.HALTED)), wait=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(bob.wait_until_closed, "ONE")
            await ann.wait_until_closed("ONE")
            await room.close("ann")
        await room.close("bob")
        bob = await room.start("bob")
        with trio.fail_after(1):
            assert await bob.bill("ONE") == bought(3, 120)
