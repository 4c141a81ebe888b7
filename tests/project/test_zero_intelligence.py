"""The zero-intelligence trader under faults. test_study.py runs it from a wheel."""

import runpy
import sys
from functools import partial

import pytest
from hypothesis import Phase, given, settings
from support.programs import ROOT

from gossipbook import testing
from gossipbook.testing import Begin, DiskFull, End, Partition, RunFor, Schedule

FOLDER = ROOT / "examples/zero_intelligence"

pytestmark = pytest.mark.long


@pytest.fixture
def example(monkeypatch):
    """Return the names of the example's test module."""
    monkeypatch.syspath_prepend(FOLDER)
    yield runpy.run_path(str(FOLDER / "test_traders.py"))
    del sys.modules["traders"]


def play(example, schedule):
    test = example["test_traders_trade_at_most_their_units_and_none_at_a_loss"]
    test.hypothesis.inner_test(schedule)


def play_generated(example, count):
    @settings(max_examples=count, phases=[Phase.generate])
    @given(testing.schedules(example["market"](4), peers=4, witnesses=4))
    def holds(schedule):
        play(example, schedule)

    holds()


@pytest.mark.release
def test_property_holds(example):
    play_generated(example, 3)


@pytest.mark.release
def test_property_fails_without_the_budget_constraint(example):
    for index, program in example["PROGRAMS"].items():
        example["PROGRAMS"][index] = partial(program, constrained=False)
    with pytest.raises(AssertionError) as failure:
        play_generated(example, 20)
    assert "trade.price" in str(failure.traceback[-1].statement)


@pytest.mark.parametrize("fault", [DiskFull(0), Partition((0, 1))], ids=["full disk", "no quorum"])
def test_property_holds_through_a_long_fault(example, fault):
    play(example, Schedule(peers=4, witnesses=4, steps=(Begin(fault), RunFor(8_000), End(0))))
