"""The timeline: what a long one omits, and how it treats a program's logging and failures."""

import logging

import pytest
from hypothesis import assume
from hypothesis.errors import UnsatisfiedAssumption
from support.scenario import GENESIS
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing.timeline import Timeline

SCHEDULE = testing.Schedule(2, gb.Link(), (0.001, 0.001), (0, 0), (testing.RunFor(100),))


@virtual_time
async def test_long_timeline_omits_only_routine_lines_from_its_middle():
    timeline = Timeline()
    for number in range(1_000):
        timeline.add(f"line {number}", is_routine=number != 400)
    lines = str(timeline).replace("   0.000 s  ", "").splitlines()
    assert len(lines) == 303
    assert lines[99:104] == [
        "line 99",
        "... 300 lines omitted",
        "line 400",
        "... 399 lines omitted",
        "line 800",
    ]


@pytest.mark.parametrize(
    ("message", "arguments", "shown"),
    [
        ({"event": "quoted"}, (), "{'event': 'quoted'}"),
        ('{"price": %d}', (10,), '{"price": 10}'),
        ("quoted at", (10,), "a message that cannot be formatted (TypeError), from bot"),
    ],
)
def test_log_records_of_a_program_are_unchanged(message, arguments, shown):
    records = []
    logger = logging.Logger("bot")  # pytest's handlers raise on a bad format
    logger.addFilter(records.append)

    async def program(peer):
        logger.warning(message, *arguments)
        records.append(logging.makeLogRecord(vars(records[0])))

    timeline = testing.run_programs(SCHEDULE, GENESIS, {1: program}, grace=0, allow_idle=True)
    assert [(record.msg, record.args) for record in records] == [(message, arguments)] * 2
    assert f"peer 1: logs: {shown}\n" in timeline


async def asserting(peer):
    assert peer.entry_count


async def assuming(peer):
    assume(peer.entry_count)


@pytest.mark.filterwarnings("ignore:Using `assume` outside")
@pytest.mark.parametrize("indices", [[0], [0, 1]])
@pytest.mark.parametrize(
    ("program", "error"), [(asserting, AssertionError), (assuming, UnsatisfiedAssumption)]
)
def test_failure_of_programs_is_raised_as_itself(program, error, indices):
    with pytest.raises(error):
        testing.run_programs(SCHEDULE, GENESIS, dict.fromkeys(indices, program))
