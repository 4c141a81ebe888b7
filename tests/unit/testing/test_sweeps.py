"""Sweeps honour the arguments of ``schedules``, and stay within the fault model."""

from datetime import UTC, datetime, timedelta

import pytest
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook import testing
from gossipbook.randomness import SeededRandom
from gossipbook.sim.aim import Aim
from gossipbook.sim.builder import Network
from gossipbook.sim.replaced_faults import refuse_replaced_faults
from gossipbook.testing import Begin, End, RunFor, TradeWithProgram
from gossipbook.testing.order_flow import OrderFlow
from gossipbook.testing.sweeps import draw_sweep

FLOW = OrderFlow((97, 103), (1, 9), testing.RaceProgram)
TYPES = {
    "partition": {"Partition"},
    "loss": {"LinkQuality"},
    "crash": {"Crash"},
    "restart": {"Leave"},
    "lost_store": {"Crash"},
    "disk_full": {"DiskFull"},
    "clock": {"ClockOffset"},
    "absence": {"Absence"},
    "membership": {"KeyLoss"},
    "listing": {"MarketListing"},
    "nat": set(),
    "bandwidth": {"LinkQuality"},
    "latency": {"LinkQuality"},
    "sleep": {"Sleep", "Pause"},
}


def sweeps(
    kinds=testing.FAULT_KINDS, *, programs=(2,), witnesses=4, count=60, genesis=GENESIS, **options
):
    options = {"spare_programs": True, "max_episodes": 2, "flow": FLOW} | options
    network = Network(genesis, 4, witnesses, None)
    aims = [Aim(programs, SeededRandom(seed)) for seed in range(count)]
    drawn = [draw_sweep(aim, network, kinds, **options) for aim in aims]
    return [testing.Schedule(4, steps=tuple(sweep.steps)) for sweep in drawn if sweep]


def faults_of(schedules):
    return [fault for schedule in schedules for fault in schedule.faults]


@pytest.mark.parametrize("kind", testing.FAULT_KINDS)
def test_chosen_kind_strikes_the_programs_peer_and_ends(kind):
    schedules = sweeps([kind], spare_programs=False, count=20)
    assert {type(fault).__name__ for fault in faults_of(schedules)} == TYPES[kind]
    for schedule in schedules:
        refuse_replaced_faults(schedule)
        assert all(2 in fault.struck for fault in schedule.faults if fault.struck)
        ends = [step for step in schedule.steps if isinstance(step, End)]
        assert len(ends) == len([fault for fault in schedule.faults if fault.lasts])


@pytest.mark.parametrize("options", [{}, {"spare_programs": False, "witnesses": 3}])
def test_store_and_key_are_kept_if_spared_or_needed_by_consensus(options):
    faults = faults_of(sweeps(["lost_store", "membership"], **options))
    assert set(map(type, faults)) == {testing.Admission}


def test_each_sweep_waits_for_the_one_program_that_it_strikes():
    struck = set()
    for schedule in sweeps(["disk_full"], programs=(1, 3)):
        (peer,) = {fault.peer for fault in schedule.faults}
        assert {getattr(step, "program", None) for step in schedule.steps} == {peer, None}
        struck.add(peer)
    assert struck == {1, 3}


def test_contested_trade_is_taken_on_the_programs_side_of_the_partition():
    contested = [sweep for sweep in sweeps(["partition"]) if len(sweep.faults[0].group) == 2]
    assert contested
    for schedule in contested:
        trade = next(step for step in schedule.steps if isinstance(step, TradeWithProgram))
        assert trade.rival_percent and (0, 1, 3)[trade.counterparty] in schedule.faults[0].group


def test_every_sweep_trades_with_the_program():
    for schedule in sweeps(count=300):
        assert any(isinstance(step, TradeWithProgram) for step in schedule.steps)


def test_without_orders_there_are_only_faults_and_pauses():
    steps = [step for schedule in sweeps(flow=None) for step in schedule.steps]
    assert set(map(type, steps)) == {Begin, End, RunFor}


@pytest.mark.parametrize(("max_episodes", "count"), [(1, 4), (2, 8), (5, 20)])
def test_number_of_faults_follows_max_episodes(max_episodes, count):
    schedules = sweeps(["crash"], max_episodes=max_episodes, count=30)
    assert max(len(schedule.faults) for schedule in schedules) == count


def test_some_sweeps_begin_at_once_and_some_after_fills_and_a_lull():
    openings = []
    for schedule in sweeps(["restart"]):
        before = schedule.steps[: schedule.steps.index(Begin(testing.Leave(2)))]
        percents = {step.percent for step in before if isinstance(step, TradeWithProgram)}
        has_lull = any(getattr(step, "milliseconds", 0) > 10_000 for step in before)
        openings.append((100 in percents, bool(percents - {100}), has_lull))
    assert {(False, False, False), (True, True, True)} <= set(openings)


@pytest.mark.parametrize("kind", ["nat", "clock"])
def test_program_can_start_under_a_fault_that_a_running_peer_hardly_notices(kind):
    assert any(schedule.overlapping_faults == 2 for schedule in sweeps([kind, "crash"]))


def test_no_program_gets_no_sweep():
    assert not sweeps(programs=()) and not sweeps(programs=(4,))


@pytest.mark.parametrize("year", [2026, 2030])
def test_sweeps_end_a_minute_before_a_market_closes(year):
    start = datetime(year, 1, 1, tzinfo=UTC)

    def lengths_ms(closes):
        genesis = gb.Genesis("shop", [gb.Market("TEA", closes=closes)], start=start)
        return [
            sum(step.milliseconds for step in schedule.steps if isinstance(step, RunFor))
            for schedule in sweeps(genesis=genesis, count=20)
        ]

    usual = lengths_ms(None)
    short = [length_ms for length_ms in usual if length_ms < 30_000]
    assert [] != short != usual
    assert lengths_ms(start + timedelta(seconds=90)) == short
    assert lengths_ms(gb.HALTED) == lengths_ms(start + timedelta(minutes=3)) == usual


@pytest.mark.parametrize("max_episodes", [1, 2])
def test_sweeps_outlast_a_timeout_of_30_s_but_leave_15_s_of_a_minute(max_episodes):
    pauses_ms = [
        [step.milliseconds for step in schedule.steps if isinstance(step, RunFor)]
        for schedule in sweeps(count=150, max_episodes=max_episodes, flow=None)
    ]
    assert max(map(sum, pauses_ms)) <= 45_000
    assert len([pauses for pauses in pauses_ms if max(pauses) > 30_000]) >= 10


@pytest.mark.parametrize(("max_episodes", "lead_s"), [(2, 20), (8, 90)])
def test_fast_clock_dates_nothing_beyond_the_length_of_a_sweep(max_episodes, lead_s):
    faults = faults_of(sweeps(["clock"], max_episodes=max_episodes, count=100, flow=None))
    assert max(fault.seconds for fault in faults) == lead_s


@pytest.mark.parametrize(("dialable", "is_drawn"), [((0,), True), ((1,), False)])
def test_no_sweep_loses_a_store_that_nat_keeps_from_the_sole_witness(dialable, is_drawn):
    """The builder would drop each of its crashes, and leave it without a fault."""
    keys = [gb.Keypair.from_seed(bytes([number] * 32)).peer_id for number in range(3)]
    network = Network(gb.Genesis("nat", GENESIS.markets, keys, witnesses=keys[:1]), 3, 1, dialable)
    options = {"spare_programs": False, "max_episodes": 2, "flow": FLOW}
    sweep = draw_sweep(Aim((2,), SeededRandom(0)), network, ["lost_store"], **options)
    assert (sweep is not None) == is_drawn
