"""A property test fails if a market accepts no order."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.errors import FailedHealthCheck
from hypothesis.stateful import run_state_machine_as_test
from support.geneses import with_witness_terms
from support.repetition import repeated

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.strategies import ClusterMachine, ScheduleRun, run_schedule

pytestmark = pytest.mark.long

ORDERS = (
    gb.LimitOrder("TEA", "buy", price=100, quantity=1),
    gb.MarketOrder("TEA", "buy", quantity=1),
    gb.MarketOrder("TEA", "sell", quantity=1),
    gb.LimitOrder("JAM", "buy", price=100, quantity=1),
)
SCHEDULE = testing.Schedule(peers=2, steps=(testing.RunFor(500), testing.Submit(0, ORDERS)))
MEMBERS = [gb.sim.peer_key(index) for index in range(3)]
LATE = datetime(2031, 1, 1, tzinfo=UTC)
OBSTACLES = [
    ({"opens": LATE}, "the market TEA was never open"),
    ({"closes": datetime(2025, 1, 1, tzinfo=UTC)}, "the market TEA was never open"),
    ({"funds": gb.Funds(cash=5)}, "the funds in the market TEA never covered"),
]


def genesis_with(**terms):
    return gb.Genesis("fair", [gb.Market("TEA", **terms), gb.Market("JAM")], MEMBERS, witnesses=[])


def run_object(schedule, genesis):
    ScheduleRun(schedule, genesis).play()


def run_without_programs(schedule, genesis):
    testing.run_programs(schedule, genesis, {})


def run_with_a_program(schedule, genesis):
    async def program(peer):
        await peer.submit(ORDERS, retry=True)

    testing.run_programs(schedule, genesis, {1: program})


RUNNERS = run_schedule, run_object, run_without_programs, run_with_a_program


def run_examples(run, *networks, schedule=SCHEDULE):
    remaining = iter(networks)

    @settings(max_examples=len(networks))
    @given(st.integers())
    def holds(_):
        run(schedule, next(remaining))

    holds()


@pytest.mark.parametrize("run", RUNNERS)
@pytest.mark.parametrize(("terms", "cause"), OBSTACLES)
def test_market_without_an_order_fails_the_test_at_its_last_example(run, terms, cause):
    with pytest.raises(FailedHealthCheck, match=f"this test may test nothing: {cause}") as failure:
        run_examples(run, *[genesis_with(**terms)] * 2)
    assert "JAM" not in str(failure.value)


@pytest.mark.parametrize("run", RUNNERS)
def test_given_schedules_judges_a_test_with_fewer_schedules_than_examples(run):
    @testing.given_schedules(st.just(replace(SCHEDULE, seed=1)))
    def holds(schedule):
        run(schedule, genesis_with(opens=LATE))

    with pytest.raises(FailedHealthCheck, match="the market TEA was never open"):
        holds()


def test_given_schedules_judges_a_test_only_after_all_runs_of_its_last_example():
    @settings(max_examples=1)
    @testing.given_schedules(st.just(replace(SCHEDULE, seed=1)))
    def holds(schedule):
        run_schedule(schedule, genesis_with(opens=LATE))
        run_schedule(schedule, genesis_with())

    holds()


@pytest.mark.parametrize("run", RUNNERS)
def test_one_example_with_an_accepted_order_suffices(run):
    run_examples(run, genesis_with(opens=LATE), genesis_with(), genesis_with(funds=gb.Funds()))


def test_program_whose_market_order_trades_has_enough_funds():
    async def program(peer):
        await trio.sleep(2)
        await peer.submit([gb.LimitOrder("TEA", "buy", price=100, quantity=9), ORDERS[2]])

    schedule = testing.Schedule(peers=2, steps=(testing.Submit(0, ORDERS[:1]),))
    genesis = genesis_with(funds=gb.Funds(cash=100, quantity=1))
    assert "insufficient-funds" in testing.run_programs(schedule, genesis, {1: program})


def test_single_schedule_may_be_meant_to_be_rejected():
    run_schedule(SCHEDULE, genesis_with(opens=LATE))


def test_market_whose_accepted_orders_were_pruned_is_not_named():
    market = gb.Market("TEA", closes=datetime(2026, 1, 1, 0, 0, 2, tzinfo=UTC))
    order = gb.MarketOrder("TEA", "buy", quantity=1)
    steps = (testing.Submit(0, (order,)), testing.RunFor(1_000)) * 41
    schedule = testing.Schedule(peers=1, witnesses=1, steps=steps)
    run_examples(
        run_schedule,
        with_witness_terms(gb.Genesis("fair", [market]), checkpoint_every=4),
        schedule=schedule,
    )


@pytest.mark.parametrize(("terms", "cause"), repeated(OBSTACLES, in_ci=1))
def test_machine_names_the_cause_before_hypothesis_gives_up(terms, cause):
    class Idle(ClusterMachine):
        genesis = gb.Genesis("fair", [gb.Market("TEA", **terms)], MEMBERS, witnesses=[])

    with pytest.raises(FailedHealthCheck, match=cause):
        run_state_machine_as_test(Idle, settings=settings(stateful_step_count=3))
