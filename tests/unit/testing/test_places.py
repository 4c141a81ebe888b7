"""A pause with ``until`` ends at each new place of a program, and a restart can catch up first."""

import re
from contextlib import aclosing, suppress

import pytest
import trio

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import Begin, Crash, DiskFull, End, RunFor, Schedule

GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
BID = gb.LimitOrder("TEA", "buy", price=100, quantity=1)


def run(programs, *steps):
    return testing.run_programs(Schedule(2, steps=steps, seed=1), GENESIS, programs, grace=0)


async def nap():
    await trio.sleep(0.1)


async def looper(peer):
    while True:
        await nap()
        await peer.submit(BID)
        await nap()


def places_in(timeline):
    """Return the peer, the action and the line within ``looper`` of each place."""
    found = re.findall(r"peer (\d): the program (waits|submits) .*looper \(.*:(\d+)\)", timeline)
    first_line = looper.__code__.co_firstlineno
    return [(int(peer), action, int(line) - first_line) for peer, action, line in found]


def test_each_place_ends_one_pause_and_a_helper_counts_for_each_caller():
    timeline = run({0: looper}, *[RunFor(300, until="await")] * 4)
    assert places_in(timeline) == [(0, "waits", 2), (0, "submits", 3), (0, "waits", 4)]
    assert "waits in nap (" in timeline


@pytest.mark.long
def test_places_are_remembered_across_restarts():
    rounds = [(RunFor(2_000, until="await"), Begin(Crash(0)), End(number)) for number in range(3)]
    assert [line for *_, line in places_in(run({0: looper}, *sum(rounds, ())))] == [2, 3, 4]


def test_pause_waits_for_a_submit_of_the_chosen_program():
    timeline = run({0: looper, 1: looper}, *[RunFor(300, until="submit", program=1)] * 2)
    assert places_in(timeline) == [(1, "submits", 3)]


async def starter(peer):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(peer.submit, BID)


async def stepper(peer):
    async def receipts():
        yield await peer.submit(BID)

    async with aclosing(receipts()) as generator:
        await anext(generator, None)


@pytest.mark.parametrize(("program", "function"), [(starter, "starter"), (stepper, "receipts")])
def test_submit_is_seen_in_a_task_of_its_own_and_behind_anext(program, function):
    assert f"the program submits in {function} (" in run({0: program}, RunFor(300, until="submit"))


def test_pause_for_a_peer_that_does_not_exist_is_refused():
    with pytest.raises(gb.UsageError, match="there is no peer 7"):
        run({}, RunFor(1, until="await", program=7))


def test_fault_after_the_pause_meets_the_write():
    stored = []

    async def program(peer):
        await trio.sleep(0.123)
        with suppress(gb.WriteRolledBack):
            stored.append(await peer.submit(BID))

    timeline = run({0: program}, RunFor(900, until="submit"), Begin(DiskFull(0)), RunFor(10))
    assert "WriteRolledBack" in timeline and not stored


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"until": "fill"}, "give 'await' or 'submit'"),
        ({"program": 0}, "needs until="),
        ({"until": "await", "program": -1}, "0 or more"),
    ],
)
def test_wrong_keywords_are_refused(options, message):
    with pytest.raises(gb.UsageError, match=message):
        RunFor(1, **options)


@pytest.mark.long
@pytest.mark.parametrize("fault", [Crash(0), testing.Leave(0), testing.Absence(0)])
def test_restarted_program_begins_at_once_or_after_catching_up(fault):
    seen = []

    async def program(peer):
        seen.append(peer.entry_count)
        await peer.submit(BID, client_id=1, retry=True)

    down = RunFor(2_000), Begin(fault, optional=True), testing.Submit(1, (BID,))
    run({0: program}, *down, End(0, catch_up=True), *down, End(1), RunFor(100))
    assert seen == [0, 2, 2]


@pytest.mark.long
def test_program_with_reaction_time_sees_the_order_that_its_fast_clock_has_dated_ahead():
    starts, final_s = [], []

    async def program(peer):
        starts.append(peer)
        if len(starts) == 2:
            await peer.place(BID, client_id=1, retry=True)
            final_s.append(trio.current_time())

    restart = Begin(testing.ClockOffset(1, 90)), Begin(Crash(1)), End(1, catch_up=True)
    schedule = Schedule(
        2, witnesses=1, steps=(RunFor(100), *restart, RunFor(4_000)), reaction_ms=5_000
    )
    testing.run_programs(schedule, GENESIS, {1: program})
    assert final_s[0] > 60


@pytest.mark.long
def test_program_with_reaction_time_outlasts_an_order_that_a_fast_witness_has_sealed():
    placed_s = []

    async def witness(peer):
        await peer.submit(BID, client_id=1, retry=True)

    async def guest(peer):
        await trio.sleep(3)
        await peer.place(BID, client_id=1, retry=True)
        placed_s.append(trio.current_time())

    restart = Begin(testing.ClockOffset(0, 90)), Begin(Crash(0)), End(1)
    schedule = Schedule(2, witnesses=1, steps=(*restart, RunFor(4_000)), reaction_ms=5_000)
    testing.run_programs(schedule, GENESIS, {0: witness, 1: guest})
    assert placed_s[0] > 60
