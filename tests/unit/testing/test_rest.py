"""With ``rest=True``, a healthy and converged cluster falls silent, and nothing else changes."""

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from random import Random

import pytest
import trio
from support.repetition import soak_except
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.sync.backfill import Backfill
from gossipbook.sim import faults
from gossipbook.testing import Begin, End, RunFor
from gossipbook.testing.counterparties import Counterparties
from gossipbook.testing.determinism import run_deterministically
from gossipbook.testing.player import _ClusterAdapter
from gossipbook.testing.rest import AFTER_FAULT_S

pytestmark = pytest.mark.long

MIDNIGHT = datetime(2026, 1, 1, tzinfo=UTC)
DAY_S = 86_400
SLOT_S = 10
SLOTS = 8


def in_cluster(test, peers=3, genesis=GENESIS, **options):
    """Run an async function of a cluster that may rest."""

    async def main():
        async with testing.open_cluster(genesis, peers, **options) as cluster:
            cluster._rest.allow()
            await test(cluster)

    assert run_deterministically(main, seed=0, limit_s=40 * DAY_S)


async def frames_in(cluster, seconds):
    before = cluster._network.counters.messages
    await trio.sleep(seconds)
    return cluster._network.counters.messages - before


def rested_s(timeline):
    return int(re.search(r"rested for (\d+) s", timeline)[1])


@pytest.mark.parametrize("witnesses", [0, 1, 4])
def test_idle_month_has_no_frame_and_is_taken_for_no_sleep(witnesses):
    async def test(cluster):
        standstills = []
        for peer in cluster.peers:
            peer.running.expect_pauses(True)  # as after a pause in the cluster
            peer.running._outbox.standstill_callbacks.append(standstills.append)
        buyer, seller = cluster.peers[2:]
        await seller.submit(limit("sell"))
        await trio.sleep(5)
        assert await frames_in(cluster, 30 * DAY_S) == 0
        assert all(peer.caught_up and peer.can_submit for peer in cluster.peers)
        began_s = trio.current_time()
        await buyer.submit(limit("buy"))
        await cluster.wait_until_converged()
        assert trio.current_time() - began_s < 1
        assert seller.position("ONE").quantity == -1
        await trio.sleep(10)
        assert not any(peer.running.statistics.links_lost for peer in cluster.peers)
        assert not standstills

    in_cluster(test, 4, witnesses=witnesses)


def test_author_learns_who_holds_its_order_before_the_rest():
    async def test(cluster):
        await trio.sleep(20)
        receipt = await cluster.peers[0].submit(limit())
        await trio.sleep(3)
        assert receipt.seen_by() == 5

    in_cluster(test, 6)


@pytest.mark.parametrize("fault", ["crash", "sleep", "partition"])
def test_fault_during_a_rest_is_noticed(fault):
    async def test(cluster):
        await trio.sleep(DAY_S)
        if fault == "crash":
            await cluster.crash(2)
        elif fault == "sleep":
            cluster.sleep(2)
        else:
            cluster.partition({2})
        await trio.sleep(20)
        assert [len(peer.peers()) for peer in cluster.peers[:2]] == [1, 1]

    in_cluster(test)


def test_failure_after_a_rest_is_detected_without_the_wait_for_an_idle_links_turn():
    async def test(cluster):
        await trio.sleep(DAY_S)
        cluster.partition({1})
        await trio.sleep(5)
        assert not cluster.peers[1].peers()

    in_cluster(test, 2)


@pytest.mark.parametrize(
    "begin",
    [
        lambda cluster: cluster.set_link(gb.Link(loss=0.001)),
        lambda cluster: cluster.partition({0}, {0, 1}),  # which cuts nothing
        lambda cluster: cluster.set_store_failing(1, True),
        lambda cluster: cluster.set_clock_offset(1, 0.5),
        lambda cluster: cluster.sleep(1),
        lambda cluster: cluster.propose(gb.Admit(gb.Keypair.from_seed(bytes(32)).peer_id, False)),
    ],
    ids=["loss", "partition", "disk", "clock", "sleep", "approval"],
)
def test_lasting_fault_prevents_rest(begin, monkeypatch):
    monkeypatch.setattr("gossipbook.sim.approvals.Approvals.due", lambda *_: [])

    async def test(cluster):
        await trio.sleep(5)
        begin(cluster)
        before_s = cluster._rest.total_s
        await trio.sleep(AFTER_FAULT_S + 15)
        assert cluster._rest.total_s == before_s > 0

    in_cluster(test, 2, witnesses=1)


PREVENTS_REST = [
    faults.LinkQuality(gb.Link(loss=0.001)),
    faults.Partition((1,)),
    faults.Crash(1),
    faults.Leave(1),
    faults.Sleep(1),
    faults.Pause(1),
    faults.KeyLoss(1),
    faults.ClockOffset(1, 1),
    faults.DiskFull(1),
]
ALLOWS_REST = [faults.Undialable(1), faults.Join(), faults.MarketListing(gb.Market("NEW"))]


def test_every_portable_fault_is_known_to_prevent_or_allow_rest():
    classes = [member for member in vars(faults).values() if isinstance(member, type)]
    portable = {kind for kind in classes if faults.PortableFault in kind.__mro__[1:]}
    assert portable == {type(fault) for fault in PREVENTS_REST + ALLOWS_REST}


@pytest.mark.parametrize("fault", PREVENTS_REST + ALLOWS_REST, ids=lambda f: type(f).__name__)
def test_fault_ends_a_rest_when_it_begins_and_when_it_ends(fault):
    async def test(cluster):
        adapter = _ClusterAdapter(cluster, testing.Schedule(2))
        await trio.sleep(5)
        assert cluster._rest.has_begun
        await adapter.run(fault.begin)
        assert not cluster._rest.has_begun
        assert cluster._rest._fault_s > 5
        await trio.sleep(3)
        assert cluster._is_calm() == (fault in ALLOWS_REST)
        if fault.lasts:
            ended_s = trio.current_time()
            await adapter.run(fault.end)
            assert cluster._rest._fault_s == ended_s

    in_cluster(test, 2, witnesses=1)


def test_stopping_the_programs_is_no_fault():
    async def test(cluster):
        await trio.sleep(5)
        await cluster.stop_programs()
        assert cluster._rest.has_begun

    in_cluster(test, 2)


def test_unfinished_backfill_prevents_rest(monkeypatch):
    monkeypatch.setattr(Backfill, "is_running", True)
    schedule = testing.Schedule(2, steps=(RunFor(10_000),), witnesses=1)
    assert rested_s(testing.run_programs(schedule, GENESIS, {}, rest=True)) == 0


def test_tunnel_prevents_rest():
    async def test(cluster):
        await trio.sleep(30)
        assert cluster.peers[2].statistics().relayed_tunnels
        before_s = cluster._rest.total_s
        await trio.sleep(15)
        assert cluster._rest.total_s == before_s

    in_cluster(test, 3, witnesses=2, dialable=[2])


def test_rest_resumes_a_minute_after_a_fault():
    async def test(cluster):
        await cluster.crash(1)
        await cluster.restart(1)
        await trio.sleep(AFTER_FAULT_S - 1)
        assert cluster._rest.total_s == 0
        await trio.sleep(5)
        assert await frames_in(cluster, DAY_S) == 0

    in_cluster(test, 2, witnesses=1)


def test_half_open_link_prevents_rest():
    async def test(cluster):
        await trio.sleep(5)
        cluster.partition({0})
        for connection in list(cluster._network._endpoints[b"peer-0"]._connections):
            connection.close()  # the other end does not learn of it
        cluster.heal()
        assert cluster._is_calm() and not cluster._rest._may_begin()

    in_cluster(test, 2)


def test_pending_trade_is_not_polled_during_a_rest_and_takes_the_next_order(monkeypatch):
    polls, play = [], Counterparties._play_pending
    monkeypatch.setattr(Counterparties, "_play_pending", lambda self: polls.append(play(self)))

    async def program(peer):
        await trio.sleep(600)
        await peer.submit(limit("sell"))
        await trio.sleep(1)
        assert peer.position("ONE").quantity == -1

    schedule = testing.Schedule(2, steps=(testing.TradeWithProgram(), RunFor(610_000)))
    testing.run_programs(schedule, GENESIS, {0: program}, rest=True)
    assert len(polls) < 100


def test_rest_must_be_a_bool():
    with pytest.raises(gb.UsageError, match="rest=60; give True or False"):
        testing.run_programs(testing.Schedule(1), GENESIS, {}, rest=60)


# ---------------------------------------------------------------- with and without rest


def at(seconds):
    return MIDNIGHT + timedelta(seconds=seconds)


def undated(event):
    """Drop a trade's date, which has the error of the measured clock offsets."""
    return replace(event, time=None) if isinstance(event, gb.Trade) else event


def play(seed, *, rest):
    """Trade once in each slot, with expiries and a close between the orders. Return the events
    that each peer saw, with their times, and the timeline. Two peers wait for finality.
    """
    random = Random(seed)
    witnesses = (0, 1, 4)[seed % 3]
    plan = []
    for slot in range(1, SLOTS + 1):
        side, price = random.choice(("buy", "sell")), random.randint(9, 11)
        expires = at(SLOT_S * (slot + random.randint(0, 2)) + 5)
        order = gb.LimitOrder("TEA", side, price=price, quantity=slot, expires=expires)
        plan.append((SLOT_S * slot, random.randrange(3), order))
    lasting = gb.LimitOrder("TEA", "buy", price=1, quantity=2)  # half of it until the close
    taking = gb.LimitOrder("TEA", "sell", price=1, quantity=1)
    plan[:0] = (1, 0, lasting), (6, 1, taking)
    end_s = SLOT_S * (SLOTS + 3)
    seen = {index: [] for index in range(3)}

    async def watch(peer, index):
        async with peer.subscribe(final=index > 0 and witnesses > 0) as updates:
            async for update in updates:
                seen[index] += [(undated(event), trio.current_time()) for event in update.events]

    async def program(peer, index):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch, peer, index)
            for at_s, author, order in plan:
                if author == index:
                    await trio.sleep_until(at_s)
                    await peer.submit(order)

    fault = random.choice((testing.Crash(3), testing.Leave(3), testing.Sleep(3)))
    steps = RunFor(16_000), Begin(fault), RunFor(2_000), End(0), RunFor(1_000 * (end_s - 18))
    timeline = testing.run_programs(
        testing.Schedule(
            4, steps=steps if seed % 2 else (RunFor(1_000 * end_s),), witnesses=witnesses
        ),
        gb.Genesis("rest", [gb.Market("TEA", closes=at(end_s - 13))]),
        {index: partial(program, index=index) for index in seen},
        seed=seed,
        grace=0,
        rest=rest,
    )
    return seen, timeline


@pytest.mark.parametrize("seed", soak_except(range(18), 0))
def test_trades_expiries_and_closes_are_the_same_with_rest(seed):
    (usual, _), (rested, timeline) = play(seed, rest=False), play(seed, rest=True)
    assert rested_s(timeline) > 25
    for index in usual:
        events, times_s = zip(*usual[index], strict=True)
        rested_events, rested_times_s = zip(*rested[index], strict=True)
        assert rested_events == events
        assert rested_times_s == pytest.approx(times_s, abs=0.5)
    assert {type(event) for event in events} == {gb.Accepted, gb.Trade, gb.Cancelled}
    assert any(event.price == 1 for event in events if type(event) is gb.Cancelled), "the close"
