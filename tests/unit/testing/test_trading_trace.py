"""The timeline shows a program's commands, fills, rollbacks and rejections, and changes nothing."""

import re

import pytest
import trio
from support.scenario import GENESIS
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import Absence, Begin, Crash, End, Partition, RunFor, Schedule, Submit
from gossipbook.testing.timeline import ProgramCounts
from gossipbook.testing.trading_trace import OrderTrace


def order(side, price, quantity=1, **options):
    return gb.LimitOrder("ONE", side, price=price, quantity=quantity, **options)


def schedule_of(*steps, peers=3):
    return Schedule(peers, gb.Link(), (0.001, 0.001), (0, 0), steps, 1)


def lines_of(timeline, index):
    """Return a peer's lines about trading, without times, keys and trade ids."""
    lines = re.findall(rf"peer {index}: ((?:submit|final|tentative|ROLL|state).*)", str(timeline))
    return [re.sub(r" with \w+, trade \w+", "", line) for line in lines]


def idle(peer):
    return trio.sleep_forever()


@pytest.mark.long
@virtual_time
async def test_timeline_shows_each_command_and_what_became_of_it():
    async with testing.open_cluster(GENESIS, 2, witnesses=1, programs={1: idle}) as cluster:
        other, peer = cluster.peers
        _, ask = await peer.place([order("buy", 5), order("sell", 7, 3)])
        await other.place([order("buy", 7, 3), order("buy", 6), order("buy", 1, post_only=True)])
        await cluster.wait_until_converged()
        await peer.wait_until_final(await peer.submit(gb.CancelOrder(ask.receipt.order_id)))
        await peer.place(gb.MarketOrder("ONE", "buy", quantity=2), client_id=9)
        with pytest.raises(gb.UnknownMarket):
            await peer.submit(gb.MarketOrder("NONE", "buy", quantity=1))
    assert [line for line in lines_of(cluster.timeline, 1) if "tentative" not in line] == [
        "submit(LimitOrder('ONE', 'buy', price='5', quantity='1')) [1 of 2]: stored as #0.0",
        "submit(LimitOrder('ONE', 'sell', price='7', quantity='3')) [2 of 2]: stored as #0.1",
        "final fill of #0.1: sell 3 at 7 in ONE; position -3",
        "submit(CancelOrder(#0.1)): stored as #1.0",
        "final rejection of #1.0: already-filled",
        "submit(MarketOrder('ONE', 'buy', quantity='2'), client_id=9): stored as #2.0",
        "final cancellation of #2.0: market-remainder, 2 unfilled",
        "submit(MarketOrder('NONE', 'buy', quantity='1')): UnknownMarket",
    ]
    assert cluster.timeline.counts == {1: ProgramCounts(fills=1, final_fills=1)}


@virtual_time
@pytest.mark.parametrize("witnesses", [0, 1])
async def test_timeline_shows_a_rollback_with_its_reason(witnesses):
    async with testing.open_cluster(GENESIS, 2, witnesses=witnesses, programs={1: idle}) as cluster:
        seller, buyer = cluster.peers
        await seller.submit(order("sell", 7))
        await cluster.wait_until_converged()
        cluster.partition({1})
        await seller.cancel_orders()
        await trio.sleep(0.1)
        await buyer.submit(order("buy", 7))
        await trio.sleep(3)
        assert cluster.timeline.counts[1] == ProgramCounts(fills=1)
        cluster.heal()
        await cluster.wait_until_converged()
    assert lines_of(cluster.timeline, 1)[1:] == [
        "tentative fill of #0.0: buy 1 at 7 in ONE",
        "ROLLBACK (late-cancel) of the fill of #0.0: buy 1 at 7 in ONE",
    ]
    assert cluster.timeline.counts[1] == ProgramCounts(rollbacks=1)


@virtual_time
@pytest.mark.parametrize(
    ("late", "lost_fills"),
    [
        ([order("buy", 7, 2)], 0),
        ([order("buy", 7), order("buy", 7)], 0),
        ([order("sell", 6)], 1),
        ([order("sell", 6, 2), order("sell", 5, 2)], 1),
    ],
    ids=["another taker", "two other takers", "one lot less", "a purchase instead"],
)
async def test_rollback_counts_as_a_lost_fill_only_if_less_is_left(late, lost_fills):
    async with testing.open_cluster(GENESIS, 3, programs={0: idle}) as cluster:
        maker, taker, latecomer = cluster.peers
        await maker.submit([order("sell", 7, 2), order("buy", 5, 2)])
        await cluster.wait_until_converged()
        cluster.partition({2})
        await latecomer.submit(late)
        await trio.sleep(0.1)
        await taker.submit(order("buy", 7, 2))
        await trio.sleep(0.5)
        assert maker.position("ONE").quantity == -2
        cluster.heal()
        await cluster.wait_until_converged()
    counts = cluster.timeline.counts[0]
    assert (counts.rollbacks, counts.lost_fills) == (1, lost_fills)


@virtual_time
@pytest.mark.parametrize("store", ["kept", "lost"])
async def test_fills_before_and_during_a_crash_are_shown_once(store):
    async with testing.open_cluster(GENESIS, 2, witnesses=1, programs={1: idle}) as cluster:
        await cluster.peers[1].place(order("sell", 7, 3))
        await cluster.peers[0].place(order("buy", 7))
        await cluster.wait_until_converged()
        await cluster.crash(1)
        await cluster.peers[0].place(order("buy", 7, 2))
        await cluster.restart(1, store)
        await cluster.wait_until_converged()
    assert [line for line in lines_of(cluster.timeline, 1) if "final" in line] == [
        "final fill of #0.0: sell 1 at 7 in ONE; position -1",
        "final fill of #0.0: sell 2 at 7 in ONE; position -3",
    ]
    assert cluster.timeline.counts[1].fills == 2


@pytest.mark.long
def test_timeline_reports_the_trades_that_state_sync_skips():
    trade = Submit(0, (order("sell", 7),)), Submit(1, (order("buy", 7),))
    timeline = testing.run_programs(schedule_of(Begin(Absence(2)), *trade), GENESIS, {2: idle})
    assert lines_of(timeline, 2) == [
        "state sync skips trades 0 to 0 of ONE; any fills among them are only in the ledger"
    ]


@pytest.mark.long
def test_tracing_does_not_change_the_run(monkeypatch):
    def observations():
        seen = []

        async def trader(peer):
            while True:
                await peer.wait_until_caught_up()
                await peer.submit([order("buy", 7), order("sell", 7 + len(seen) % 2)])
                await trio.sleep(0.3)
                seen.append((trio.current_time(), peer.entry_count, peer.replica.applied_count))

        steps = RunFor(700), Begin(Partition((1,))), RunFor(700), Begin(Crash(2)), End(1), End(0)
        programs = {1: trader, 2: trader}
        return seen, testing.run_programs(schedule_of(*steps), GENESIS, programs, grace=1)

    traced, timeline = observations()
    assert "final fill" in timeline
    monkeypatch.setattr(OrderTrace, "attach", lambda self, peer: None)
    assert observations()[0] == traced


@pytest.mark.long
def test_call_that_a_crash_cuts_off_is_not_called_cancelled():
    genesis = gb.Genesis("shop", [gb.Market("TEA")])
    starts = []

    async def program(peer):
        starts.append(peer)
        await trio.sleep(2)  # until the disk is idle
        with trio.move_on_after(1 if len(starts) == 1 else 0):
            await peer.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))

    mid_write = testing.RunFor(3_000, until="submit"), testing.RunFor(75)
    steps = *mid_write, testing.Begin(testing.Crash(0))
    schedule = testing.Schedule(2, store_delay=(0.1, 0.1), steps=steps)
    timeline = testing.run_programs(
        schedule, genesis, {0: program}, check=lambda peers: len(peers[0].orders()) == 1
    )
    outcomes = [line.rpartition(": ")[2] for line in timeline.splitlines() if "submit(" in line]
    assert outcomes == ["cut off, and perhaps stored", "cancelled"]
