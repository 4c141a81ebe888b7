"""A call that warns still returns where warnings are errors."""

import warnings

import pytest
from support.scenario import GENESIS

from gossipbook import testing
from gossipbook.sim.strategies import run_schedule
from gossipbook.testing import Begin, DiskFull, Schedule

REPLACING = Schedule(1, steps=(Begin(DiskFull(0)), Begin(DiskFull(0))))


@pytest.mark.parametrize(
    ("text", "call"),
    [
        ("never drawn", lambda: testing.schedules(GENESIS, faults=["listing"])),
        ("replaces fault 0", lambda: testing.run_programs(REPLACING, GENESIS, {})),
        ("replaces fault 0", lambda: run_schedule(REPLACING, GENESIS)),
        ("is no step", lambda: run_schedule(Schedule(1, steps=(None,)), GENESIS)),
    ],
)
def test_warning_is_shown_at_the_same_line_whether_or_not_it_is_an_error(text, call, shown_advice):
    with warnings.catch_warnings(record=True) as shown:
        for action in "always", "error", "ignore":
            warnings.simplefilter(action)
            call()
    usual, strict = shown
    assert text in str(strict.message)
    assert (strict.filename, strict.lineno) == (usual.filename, usual.lineno)
