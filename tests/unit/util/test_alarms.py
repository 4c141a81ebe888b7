"""Alarms behave alike, whether trio or an ``AlarmQueue`` keeps their deadlines."""

from math import inf

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from gossipbook.testing.determinism import run_deterministically
from gossipbook.util.alarms import Alarm, new_alarm, pause


def run_with_trio_deadlines(main):
    trio.run(main, clock=MockClock(autojump_threshold=0))


def run_with_alarm_queue(main):
    assert run_deterministically(main, seed=0, limit_s=1_000)


@pytest.mark.parametrize("run", [run_with_trio_deadlines, run_with_alarm_queue])
@pytest.mark.parametrize(
    ("moves", "due_s"),
    [
        ([5], [5]),
        ([5, 3], [3]),
        ([5, 7], [7]),
        ([5, inf], []),
        ([5, 0], [1]),
        ([5, "ring"], [1]),
        (["ring", inf, 4], [0, 4]),
    ],
)
def test_alarm_is_due_once_at_its_latest_deadline(run, moves, due_s):
    """One move is made each second, while a task waits."""
    woken_s = []

    async def wait(alarm: Alarm):
        while True:
            await alarm.wait()
            if trio.current_time() >= alarm.at_s:
                alarm.set(inf)
                woken_s.append(trio.current_time())

    async def main():
        alarm = new_alarm()
        with trio.move_on_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait, alarm)
                for move in moves:
                    alarm.ring() if move == "ring" else alarm.set(move)
                    await trio.sleep(1)

    run(main)
    assert woken_s == due_s


@pytest.mark.parametrize("is_queued", [True, False])
def test_pause_lasts_its_time_and_can_be_cancelled(is_queued):
    times_s = []

    async def main():
        for seconds in 0, 2, 9:
            with trio.move_on_after(3):
                await pause(seconds)
            times_s.append(trio.current_time())

    if is_queued:
        run_deterministically(main, seed=0, limit_s=60)
    else:
        trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    assert times_s == [0, 2, 5]
