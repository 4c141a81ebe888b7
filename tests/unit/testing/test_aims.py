"""``given_schedules`` learns where the programs run, and plays each schedule as it was drawn."""

from datetime import UTC, datetime

import pytest
from hypothesis import Phase, assume, example, settings
from hypothesis import strategies as st
from hypothesis.database import InMemoryExampleDatabase

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.run_records import RunRecord, record_run

GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
CRASHES = testing.schedules(GENESIS, faults=["crash"], orders=False, max_episodes=1)


def pretend_to_run(schedule, programs):
    record_run(RunRecord(schedule, lambda: schedule.steps, str, programs))


def targets_of(schedule):
    return {step.program for step in schedule.steps if getattr(step, "until", None)}


def drawn_for(programs, strategy=CRASHES):
    """Return the examples after the first, which had to guess."""
    schedules = []

    @settings(max_examples=30)
    @testing.given_schedules(strategy)
    def collect(schedule):
        pretend_to_run(schedule, programs)
        schedules.append(schedule)

    collect()
    return schedules[1:]


@pytest.mark.parametrize("programs", [set(), {2}, {1, 3}])
def test_sweeps_aim_at_the_programs_of_earlier_examples(programs):
    assert set().union(*map(targets_of, drawn_for(programs))) == programs


def test_some_examples_keep_overlapping_faults_and_restarts_are_of_both_kinds():
    schedules = drawn_for({2})
    assert any(schedule.overlapping_faults > 1 for schedule in schedules)
    steps = [step for schedule in filter(targets_of, schedules) for step in schedule.steps]
    assert {step.catch_up for step in steps if isinstance(step, testing.End)} == {False, True}


def test_filter_can_spare_a_program():
    sparing = CRASHES.filter(lambda schedule: testing.Crash(1) not in schedule.faults)
    assert set().union(*map(targets_of, drawn_for({1, 3}, sparing))) == {3}


def test_search_stops_sweeping_while_the_test_rejects_most_examples():
    sweeps = []

    @settings(max_examples=10)
    @testing.given_schedules(CRASHES)
    def holds(schedule):
        sweeps.extend(targets_of(schedule))
        assume(schedule.overlapping_faults > 3)

    holds()
    assert 0 < len(sweeps) < 10


@pytest.mark.long
def test_explicit_examples_allow_no_further_rejected_sweeps():
    sweeps = []

    @settings(max_examples=10)
    @testing.given_schedules(CRASHES)
    def holds(schedule):
        sweeps.extend(targets_of(schedule))
        assume(not schedule.steps or schedule.overlapping_faults > 3)

    for seed in range(60):
        holds = example(testing.Schedule(2, seed=seed))(holds)
    holds()
    assert 0 < len(sweeps) < 10


def test_stored_failure_is_replayed_with_its_aim():
    calls = []
    phases = [Phase.reuse, Phase.generate]

    @settings(database=InMemoryExampleDatabase(), derandomize=False, phases=phases, max_examples=99)
    @testing.given_schedules(CRASHES)
    def holds(schedule):
        pretend_to_run(schedule, {2})
        calls.append(schedule)
        assert targets_of(schedule) != {2}

    with pytest.raises(AssertionError):
        holds()
    failed = calls[-1]
    calls.clear()
    with pytest.raises(AssertionError):
        holds()
    assert calls[0] == failed


@pytest.mark.long
def test_assumption_about_other_arguments_keeps_the_sweeps():
    sweeps = []

    @settings(max_examples=40)
    @testing.given_schedules(CRASHES, st.integers(97, 103), st.integers(97, 103))
    def holds(schedule, bid, ask):
        assume(bid < ask)
        pretend_to_run(schedule, {0})
        sweeps.extend(targets_of(schedule))

    holds()
    assert len(sweeps) >= 12


CLOSING = gb.Genesis("shop", [gb.Market("TEA", closes=datetime(2026, 1, 1, 0, 1, tzinfo=UTC))])


@pytest.mark.long
@pytest.mark.parametrize(
    "strategy",
    [CRASHES.filter(lambda schedule: schedule.overlapping_faults > 1), testing.schedules(CLOSING)],
    ids=["filter", "closing market"],
)
def test_search_that_has_lost_its_sweeps_warns_once_if_it_has_programs(strategy):
    drawn_for(set(), strategy)
    with pytest.warns(UserWarning, match="collect has lost its sweeps") as caught:
        drawn_for({2}, strategy)
    assert len(caught) == 1
