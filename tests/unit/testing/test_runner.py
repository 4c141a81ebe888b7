"""``run_programs``: program lifecycle, schedule steps, failure reports, and determinism."""

import asyncio
import random
from datetime import timedelta

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.statistics import collector
from support.geneses import with_witness_terms
from support.programs import run_python
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.faults import Equivocate
from gossipbook.testing import (
    Absence,
    Admission,
    Begin,
    CancelNth,
    Crash,
    End,
    Join,
    KeyLoss,
    Leave,
    MarketListing,
    Partition,
    RunFor,
    Schedule,
    Submit,
)


def schedule_of(*steps, peers=3, witnesses=1, spare_programs=False):
    return Schedule(peers, gb.Link(), (0.001, 0.001), (0, 0), steps, witnesses, spare_programs)


def converged_peers(schedule, programs=None, **options):
    checked = []
    testing.run_programs(schedule, GENESIS, programs or {}, check=checked.extend, **options)
    return checked


def test_program_restarts_with_its_peer_and_ends_before_the_final_check():
    log = []

    async def program(peer):
        log.append(peer)
        try:
            await trio.sleep_forever()
        finally:
            log.append("ended")

    async def check(peers):
        await peers[1].place(limit())  # the peers still run
        assert log[1::2] == ["ended"] * 3
        assert len(set(log[::2])) == 3 and log[4] is peers[1]
        log.append("checked")

    steps = RunFor(100), Begin(Crash(1)), End(0), RunFor(100), Begin(Leave(1))
    testing.run_programs(schedule_of(*steps), GENESIS, {1: program}, check=check)
    assert log[-1] == "checked"


@pytest.mark.parametrize(
    ("runs_s", "expires", "ends_s"), [(0, None, 0), (1, None, 1), (0, timedelta(seconds=2), 3)]
)
def test_grace_ends_early_only_if_no_program_runs_and_no_order_expires(runs_s, expires, ends_s):
    async def program(peer):
        await trio.sleep(runs_s)
        await peer.submit(gb.LimitOrder("ONE", "buy", price=1, quantity=1, expires=expires))

    def check(peers):
        assert int(trio.current_time()) == ends_s
        assert len(peers[0].orders()) == (expires is None)

    testing.run_programs(schedule_of(peers=1), GENESIS, {0: program}, check=check, grace=3)


def test_grace_lasts_until_the_latest_checkpoint_is_certified():
    async def program(peer):
        for _ in range(3):
            await peer.submit([gb.LimitOrder("ONE", "sell", price=10, quantity=1)] * 100)

    genesis = with_witness_terms(gb.Genesis("often", [gb.Market("ONE")]), checkpoint_every=256)
    schedule = testing.Schedule(peers=4, witnesses=1, link=gb.Link((0.01, 0.01)))
    testing.run_programs(
        schedule, genesis, {0: program}, check=lambda peers: all(peer.checkpoint for peer in peers)
    )


@pytest.mark.long
def test_peers_converge_with_a_program_that_never_stops_trading():
    async def trader(peer):
        while True:
            await peer.submit([limit("sell"), limit("buy")])
            await trio.sleep(0.06)

    peers = converged_peers(schedule_of(Begin(Partition((2,))), RunFor(500)), {2: trader}, grace=1)
    assert len({peer.root for peer in peers}) == 1
    assert len(peers[0].trades("ONE", final=True)) == peers[2].entry_count > 20


def test_optional_orders_are_skipped_at_peers_that_run_a_program():
    skipped = Submit(1, (limit(),), optional=True)
    steps = Submit(0, (limit(), limit())), skipped, Submit(0, (CancelNth(0),))
    peers = converged_peers(schedule_of(*steps), {1: lambda _: trio.sleep(0)}, allow_idle=True)
    assert [len(peer.orders()) for peer in peers] == [1, 0, 0]


@pytest.mark.parametrize("fault", [Crash(1, "lost"), KeyLoss(1)], ids=repr)
@pytest.mark.parametrize(("spare_programs", "entries_at_restart"), [(True, 1), (False, 0)])
def test_spare_programs_option_prevents_loss_of_store_and_key(
    fault, spare_programs, entries_at_restart
):
    entry_counts = []

    async def program(peer):
        entry_counts.append(peer.entry_count)
        if len(entry_counts) == 1:
            await peer.place(limit())

    schedule = schedule_of(RunFor(1000), Begin(fault), spare_programs=spare_programs)
    converged_peers(schedule, {1: program})
    assert entry_counts == [0, entries_at_restart]


@pytest.mark.long
def test_peer_catches_up_by_state_sync_after_long_absence():
    steps = Begin(Absence(2)), Submit(0, (limit("sell"), limit("buy")))
    peers = converged_peers(schedule_of(*steps))
    assert peers[2].trades("ONE") == [], "the trade was pruned before the peer returned"
    assert peers[2].position("ONE", peers[0].peer_id).bought == 1
    assert peers[0].genesis.checkpoint_every == 256


@pytest.mark.long
def test_program_gets_its_result_and_position_after_state_sync():
    seen = []

    async def buyer(peer):
        await trio.sleep(1)  # until the one-way partition has begun
        result = await peer.place(limit("buy"))
        seen.extend([result.state, peer.position("ONE").bought, peer.trades("ONE")])

    cut_off = Begin(Partition((0, 1, 3), one_way=True))
    steps = Begin(Absence(3)), Submit(1, (limit("sell"),)), RunFor(900), cut_off, RunFor(900)
    converged_peers(schedule_of(*steps, peers=4, spare_programs=True), {2: buyer})
    assert seen == ["filled", 1, []]


@pytest.mark.long
def test_check_callback_receives_joined_peers_but_not_removed_ones():
    steps = Begin(Join()), Begin(Admission(4, witness=True)), RunFor(2000), Submit(4, (limit(),))
    peers = converged_peers(schedule_of(*steps, RunFor(1000)))
    assert len(peers) == 4 and len(peers[0].membership.witnesses) == 1
    assert len(peers[0].commands("ONE")) == 2 and not peers[0].book("ONE").orders


def test_newly_listed_market_reaches_all_peers():
    peers = converged_peers(schedule_of(Begin(MarketListing(gb.Market("THREE")))))
    assert {peer.genesis.markets[-1].symbol for peer in peers} == {"THREE"}


def test_failure_report_includes_the_timeline_and_the_schedule():
    async def program(peer):
        if peer.entry_count:
            raise KeyError("restarted")
        await peer.submit(limit(), client_id=7)

    steps = RunFor(1500), Begin(MarketListing(gb.Market("THREE", "0.5"))), Begin(Crash(1)), End(1)
    schedule = schedule_of(Submit(0, (limit(),)), *steps, spare_programs=True)
    with pytest.raises(KeyError, match="restarted") as failure:
        testing.run_programs(schedule, GENESIS, {1: program}, seed=5)

    timeline, advice = failure.value.__notes__
    for line in ("client_id=7): stored", "peer 1: crashes", "peer 1: the program raises KeyError"):
        assert line in timeline
    assert "seed=5" in advice
    pasted = {}
    exec(advice.split(":\n", 1)[1], pasted)
    assert pasted["schedule"] == schedule
    with pytest.raises(KeyError) as again:
        testing.run_programs(pasted["schedule"], GENESIS, {1: program}, seed=5)
    assert again.value.__notes__ == failure.value.__notes__


def test_program_that_ignores_its_cancellation_fails_the_test():
    async def stubborn(peer):
        with trio.CancelScope(shield=True):
            await trio.sleep_forever()

    with pytest.raises(gb.NotConverged, match="a program ignores its cancellation"):
        testing.run_programs(schedule_of(peers=1), GENESIS, {0: stubborn}, deadline=1)


def test_not_converged_error_describes_each_peer():
    steps = Submit(0, (limit(),)), RunFor(1000), Begin(KeyLoss(0))  # the only witness
    with pytest.raises(gb.NotConverged, match=r"(?s)peer 1: \d links, .* yet to replace"):
        testing.run_programs(schedule_of(*steps), GENESIS, {}, deadline=5)


@pytest.mark.parametrize(
    ("schedule", "message"),
    [
        (GENESIS, "the first argument is a Schedule"),
        (schedule_of(End(0)), r"cannot play End\(number=0\)"),
        (schedule_of(Begin(Equivocate(1))), "cannot be injected into real peers"),
        (schedule_of(Begin(Admission(7))), "the next new peer has index 3"),
        (schedule_of(Submit(0, (limit(market="NONE"),))), "NONE"),
    ],
    ids=["no schedule", "no such fault", "simulator only", "wrong index", "other genesis"],
)
def test_unplayable_schedule_is_rejected(schedule, message):
    with pytest.raises(gb.UsageError, match=message):
        testing.run_programs(schedule, GENESIS, {})


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"witnesses": 3}, "witnesses=3 is part of the schedule"),
        ({"timeline": None}, "unknown argument timeline="),
        ({"grace": -1}, "grace=-1; give a number of seconds"),
        ({"deadline": None}, "deadline=None; give a number of seconds"),
        ({"programs": {1: lambda peer: None}}, "the program for peer 1, .* is not async"),
    ],
)
def test_run_programs_rejects_invalid_arguments(options, message):
    with pytest.raises(gb.UsageError, match=message):
        converged_peers(schedule_of(), **options)


async def async_predicate(peers):
    return False


@pytest.mark.parametrize("check", [lambda peers: False, async_predicate], ids=["sync", "async"])
def test_run_programs_fails_if_check_callback_returns_false(check):
    with pytest.raises(AssertionError, match="the check returned False"):
        testing.run_programs(schedule_of(peers=1), GENESIS, {}, check=check, grace=0)


def test_forgotten_await_names_the_method():
    async def program(peer):
        await peer.submit(limit())
        peer.submit(limit())

    with pytest.warns(RuntimeWarning, match=r"\.submit' was never awaited"):
        converged_peers(Schedule(1), {0: program})


def test_call_of_asyncio_is_named():
    with pytest.raises(RuntimeError, match="Programs run on trio"):
        converged_peers(Schedule(1), {0: lambda _: asyncio.sleep(1)})


def test_run_programs_rejects_a_call_from_inside_trio():
    async def main():
        testing.run_programs(schedule_of(), GENESIS, {})

    with pytest.raises(gb.UsageError, match="call it from a plain def"):
        trio.run(main)


def test_fills_and_rollbacks_are_reported_as_hypothesis_events():
    async def seller(peer):
        await peer.submit(limit("sell"))

    @given(st.just(schedule_of(testing.TradeWithProgram(), RunFor(500))))
    def run(schedule):
        testing.run_programs(schedule, GENESIS, {0: seller, 1: lambda _: trio.sleep(0)}, grace=0)

    reports = []
    with collector.with_value(reports.append):
        run()
    assert sorted(reports[0]["generate-phase"]["test-cases"][0]["events"]) == [
        "fills of the program at peer 0: 1 to 9",
        "fills of the program at peer 1: none",
        "lost fills of the program at peer 0: none",
        "lost fills of the program at peer 1: none",
        "rollbacks of the program at peer 0: none",
        "rollbacks of the program at peer 1: none",
    ]


def test_run_restores_the_state_of_the_random_module():
    state = random.getstate()
    converged_peers(schedule_of(peers=1), grace=0)
    assert random.getstate() == state


RACING_TASKS = """
import os, random, sys
import trio
import gossipbook as gb
from gossipbook.testing import *

ballast = [trio.CancelScope() for _ in range(int(os.environ["PYTHONHASHSEED"]) * 1001)][::2]

async def racer(peer, price):
    for _ in range(5):
        await trio.sleep(0.25)  # all wake in the same tick
        order = gb.LimitOrder("TEA", random.choice(("buy", "sell")), price=price, quantity=1)
        try:
            await peer.submit(order)
        except gb.OwnHeadUnconfirmed:
            pass

async def program(peer):
    async with trio.open_nursery() as nursery:
        for price in range(95, 105):
            nursery.start_soon(racer, peer, price)

steps = RunFor(600), Begin(Crash(0)), Begin(Partition((2,))), RunFor(300), End(0), RunFor(900)
schedule = Schedule(3, gb.Link(loss=0.1), (0.001, 0.01), (0, 0), steps, witnesses=3)
genesis = gb.Genesis("races", [gb.Market("TEA")])
check = lambda peers: print(peers[0].root.hex())
for seed in (1, 2):
    programs = {0: program, 2: program}
    print(run_programs(schedule, genesis, programs, check=check, seed=seed, grace=2))
    print("---")
"""


@pytest.mark.long
@pytest.mark.release
def test_same_seed_gives_the_same_run_in_every_process():
    """The processes differ in hash seed and memory addresses, and no plugin seeds trio in them."""
    runs = [
        run_python("-c", RACING_TASKS, PYTHONHASHSEED=hash_seed, HYPOTHESIS_NO_PLUGINS="1")
        for hash_seed in ("1", "2")
    ]
    assert runs[0].returncode == 0, runs[0].stderr
    assert runs[0].stdout == runs[1].stdout
    first_seed, second_seed, _ = runs[0].stdout.split("---\n")
    assert first_seed.count("stored") > 50 and first_seed != second_seed
