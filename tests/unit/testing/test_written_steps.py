"""A step is played or raises UsageError, in both runners, unless it is optional."""

import re
from dataclasses import replace
from datetime import timedelta

import pytest
import trio
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.strategies import Adversary, ClusterMachine, Corrupt, Equivocate, run_schedule
from gossipbook.testing import (
    Absence,
    Begin,
    CancelNth,
    Crash,
    DiskFull,
    End,
    RaceProgram,
    RunFor,
    Schedule,
    Sleep,
    Submit,
    SubmitAtCounterparty,
    SubmitNowait,
    TradeWithProgram,
)

BID = (limit(),)
EXPIRING = gb.LimitOrder("ONE", "buy", price=1, quantity=1, expires=timedelta(seconds=1))
CRASH = Begin(Crash(1))

# The steps before the one that cannot be played, that step, the steps after it, and the cause.
IN_BOTH = [
    ([CRASH], Submit(1, BID), [], "peer 1 is down"),
    ([CRASH], SubmitNowait(1, BID), [], "peer 1 is down"),
    ([Begin(Sleep(1))], Submit(1, BID), [], "peer 1 is asleep"),
    ([Begin(DiskFull(1))], Submit(1, BID), [], "peer 1 has refused it"),
    ([Begin(DiskFull(1))], SubmitNowait(1, BID), [RunFor(100)], "peer 1 has refused it"),
    ([], SubmitAtCounterparty(1, BID), [CRASH], "peer 1 has stopped before storing it"),
    ([], Submit(1, (CancelNth(0),)), [], "its peer has not stored an order"),
    ([CRASH], Begin(Sleep(1)), [], "peer 1 is down"),
    ([], Begin(Absence(1)), [], "peers prune their history only with witnesses"),
]
IN_THE_SIMULATOR = [
    ([CRASH, End(0)], Submit(1, BID), [], "peer 1 has refused it"),
    ([CRASH, Begin(Crash(0))], SubmitAtCounterparty(0, BID), [], "no correct peer is up"),
    ([], TradeWithProgram(), [], "the simulator runs no programs"),
    ([], RaceProgram(), [], "the simulator runs no programs"),
    ([], RunFor(1, until="await"), [], "the simulator runs no programs"),
    ([CRASH], Begin(Adversary(1, "Garbage")), [], "peer 1 is down"),
    ([CRASH], Begin(Equivocate(1)), [], "peer 1 is down"),
    ([CRASH], Begin(Corrupt(1, "ONE")), [], "peer 1 is down"),
    ([], Begin(Corrupt(1, "ONE")), [], "peer 1 has nothing of that kind"),
    ([], Begin(Equivocate(1)), [CRASH], "peer 1 had no link"),
]
BESIDE_A_PROGRAM = [
    ([], Submit(0, BID), [], "peer 0 runs a program"),
    ([CRASH, End(0)], Submit(1, BID), [CRASH], "peer 1 has stopped before storing it"),
    ([TradeWithProgram()], TradeWithProgram(nth=1), [], "no counterparty has seen an order"),
    ([], TradeWithProgram(rival_percent=50), [], "no second counterparty"),
    ([], RaceProgram(), [], "no program has submitted a further command"),
    ([], RunFor(1, until="submit", program=1), [], "it waits for a program that was not given"),
]


async def seller(peer):
    await peer.submit(limit("sell"))


def simulate(*steps):
    return run_schedule(Schedule(2, steps=steps), GENESIS).peers


def run(*steps, programs=None, witnesses=0):
    peers, schedule = [], Schedule(2, steps=steps, witnesses=witnesses)
    options = {"check": peers.extend, "grace": 1 if programs else 0, "allow_idle": True}
    testing.run_programs(schedule, GENESIS, programs or {}, **options)
    return peers


def run_seller(*steps):
    return run(*steps, programs={0: seller})


@pytest.mark.parametrize(
    ("play", "before", "step", "after", "cause"),
    [
        *[(simulate, *case) for case in IN_BOTH + IN_THE_SIMULATOR],
        *[(run, *case) for case in IN_BOTH],
        *[(run_seller, *case) for case in BESIDE_A_PROGRAM],
    ],
)
def test_only_an_optional_step_is_skipped(play, before, step, after, cause):
    with pytest.raises(gb.UsageError, match=re.escape(f"cannot play {step!r}: {cause}")):
        play(*before, step, *after)
    play(*before, replace(step, optional=True), *after)


@pytest.mark.parametrize(
    ("step", "cause"),
    [
        (SubmitAtCounterparty(0, BID), "no peer without a program could sign"),
        (Begin(Absence(1)), "it needs another peer without a program"),
    ],
)
def test_step_that_needs_a_counterparty_fails_without_one(step, cause):
    with pytest.raises(gb.UsageError, match=cause):
        run(step, programs={0: seller, 1: seller}, witnesses=1)


def test_only_an_optional_order_loses_its_expiry_in_a_patient_market():
    host = [testing.peer_key(0)]
    genesis = gb.Genesis("slow", [gb.Market("ONE", patient=True)], members=host, witnesses=host)
    step = Submit(1, (EXPIRING,))
    with pytest.raises(gb.UsageError, match="no order expires in a patient market"):
        run_schedule(Schedule(2, steps=(step,)), genesis)
    cluster = run_schedule(Schedule(2, steps=(replace(step, optional=True),)), genesis)
    assert len(cluster.peers[1].orders()) == 1


def test_rival_for_an_immediate_order_is_refused():
    async def taker(peer):
        await peer.submit(gb.LimitOrder("ONE", "buy", price=7, quantity=2, time_in_force="ioc"))
        await trio.sleep(0.5)

    with pytest.raises(gb.UsageError, match="an immediate order can have no rival"):
        run(TradeWithProgram(rival_percent=50), programs={0: taker})


@pytest.mark.parametrize("play", [simulate, run])
@pytest.mark.parametrize("before", [[], [CRASH, End(0)]], ids=["running", "restarted"])
def test_run_waits_for_the_write_of_its_last_step(play, before):
    peers = play(*before, SubmitNowait(1, BID))
    assert [len(peer.commands("ONE")) for peer in peers] == [1, 1]


def test_check_sees_an_order_that_a_slow_disk_was_still_writing():
    schedule = Schedule(2, store_delay=(2, 2), steps=(RunFor(9_000), SubmitNowait(1, BID)))
    testing.run_programs(
        schedule, GENESIS, {}, check=lambda peers: len(peers[0].commands("ONE")) == 1, grace=0
    )


@pytest.mark.parametrize("play", [simulate, run])
def test_crash_may_lose_an_order_that_was_not_awaited(play):
    assert not play(SubmitNowait(1, BID), CRASH)[0].commands("ONE")


def test_simulator_waits_for_a_fork_that_its_last_step_begins():
    assert simulate(Begin(Equivocate(1)))[1].cheat.histories


def test_machine_reports_a_written_order_that_was_refused():
    machine = ClusterMachine()
    order = gb.LimitOrder("MARKET-0", "buy", price=100, quantity=1)
    for step in Begin(DiskFull(1)), SubmitNowait(1, (order,)), RunFor(100):
        machine.play(step)
    with pytest.raises(gb.UsageError, match="peer 1 has refused it"):
        machine.calm()


def test_printed_step_keeps_its_mark():
    assert repr(Submit(1, (CancelNth(0),))) == "Submit(peer=1, intents=(CancelNth(nth=0),))"
    assert repr(Begin(Absence(1), optional=True)) == "Begin(fault=Absence(peer=1), optional=True)"
