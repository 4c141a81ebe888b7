"""The shrinker finds the steps that a failure needs, and tries only valid schedules."""

from collections import Counter
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.repetition import example_counts
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.strategies import fault_schedules
from gossipbook.testing import Begin, CancelNth, Crash, End, RunFor, Schedule, Sleep, Submit
from gossipbook.testing.shrinking import MAX_RUNS, Shrinker

SCHEDULES = testing.schedules(GENESIS, witnesses=4, faults=testing.FAULT_KINDS)


def shrunk(schedule, fails):
    shrinker = Shrinker(schedule, fails)
    shrinker.shrink()
    return shrinker.best


def overlaps(schedule):
    """Return the pairs of faults that are active together. Raises KeyError for a stray ``End``."""
    numbers, active, pairs = iter(range(len(schedule.steps))), {}, set()
    for step in schedule.steps:
        if isinstance(step, Begin):
            active[next(numbers)] = type(step.fault), step.fault.struck
        elif isinstance(step, End):
            del active[step.number]
        pairs.update(combinations(active.values(), 2))
    return pairs


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=30)
@given(SCHEDULES | fault_schedules(GENESIS, sleep=True), st.randoms(use_true_random=True))
def test_only_the_guilty_faults_remain_and_no_new_overlap_is_tried(schedule, random):
    guilty = Counter(map(repr, random.sample(schedule.faults, min(2, len(schedule.faults)))))

    def fails(candidate):
        assert overlaps(candidate) <= overlaps(schedule)
        return guilty <= Counter(map(repr, candidate.faults))

    best = shrunk(schedule, fails)
    assert Counter(map(repr, best.faults)) == guilty and best.link == gb.Link()
    assert all(isinstance(step, Begin | End) for step in best.steps[1:])


def test_needed_steps_are_simplified():
    def fails(schedule):
        steps = schedule.steps
        return len(steps) == 3 and steps[1].milliseconds > 3_000 and "nth=2" in repr(steps)

    batch = CancelNth(1), CancelNth(2), CancelNth(3)
    schedule = Schedule(2, steps=(Begin(Crash(0, "lost")), RunFor(16_000), Submit(1, batch)))
    assert shrunk(schedule, fails).steps == (Begin(Crash(0)), RunFor(4_000), Submit(1, batch[1:2]))


def test_no_peer_is_left_awake_for_hours():
    tried = []
    shrunk(Schedule(2, steps=(Begin(Crash(0)), Begin(Sleep(1)), RunFor(3_600_000))), tried.append)
    waking = {schedule.steps[-1] for schedule in tried if len(schedule.steps) == 2}
    assert waking == {RunFor(90_000), Begin(Sleep(1))}


@pytest.mark.long
def test_runs_are_limited():
    tried = []
    shrunk(Schedule(2, steps=tuple(Submit(0, (CancelNth(n),)) for n in range(150))), tried.append)
    assert len(tried) == MAX_RUNS
