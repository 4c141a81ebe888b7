"""A real peer and its program stand still while their machine sleeps."""

import pytest
import trio
from hypothesis import given, settings
from support.virtual_time import virtual_hours, virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.schedule import FaultState
from gossipbook.testing import Begin, End, RunFor, Sleep, TradeWithProgram

GENESIS = gb.Genesis("sleep", [gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)


@virtual_hours
async def test_program_and_its_tasks_stand_still():
    ticks_s = []

    async def tick():
        while True:
            ticks_s.append(trio.current_time())
            await trio.sleep(1)

    async def program(_):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(tick)

    async with testing.open_cluster(GENESIS, 1, programs={0: program}) as cluster:
        await trio.sleep(0.5)
        driver = cluster.peers[0]._driver
        before = driver.now()
        cluster.sleep(0)
        await trio.sleep(3600)
        assert len(ticks_s) == 1
        cluster.wake(0)
        assert driver.now().monotonic_us == before.monotonic_us
        assert driver.now().wall_us == pytest.approx(before.wall_us + 3600e6, abs=2)
        await trio.sleep(0.5)
        assert ticks_s[1] - ticks_s[0] == pytest.approx(3600.5, abs=0.01)


@virtual_time
async def test_others_time_the_sleeper_out_before_it_knows():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        host, guest = cluster.peers
        cluster.sleep(1)
        await host.place(ORDER)
        await trio.sleep(20)
        cluster.wake(1)
        assert (len(host.peers()), len(guest.peers()), guest.book("TEA").orders) == (0, 1, ())
        await guest.place(ORDER)
        await cluster.wait_until_converged()


@virtual_time
async def test_sleep_may_begin_again_before_the_tasks_have_run():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        cluster.start_soon(1, cluster.peers[1].submit, ORDER)
        for _ in range(2):
            cluster.sleep(1)
            await trio.sleep(1)
            assert not cluster.peers[1].book("TEA").orders
            cluster.wake(1)
        await trio.sleep(5)
        assert cluster.peers[0].book("TEA").orders


@pytest.mark.parametrize("stop", ["crash", "leave"])
@virtual_time
async def test_peer_can_stop_in_its_sleep(stop):
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        cluster.sleep(1)
        with pytest.raises(gb.UsageError, match="asleep"):
            cluster.start_soon(1, trio.sleep, 1)
        await trio.sleep(2)
        await getattr(cluster, stop)(1)
        await (await cluster.restart(1)).place(ORDER)
        cluster.sleep(0)  # the block ends in a sleep


def test_night_passes_at_once_although_a_step_is_pending():
    pending = TradeWithProgram(optional=True)
    night = Begin(Sleep(0)), Begin(Sleep(1)), pending, RunFor(8 * 3_600_000), End(1)
    timeline = testing.run_programs(testing.Schedule(2, steps=night), GENESIS, {})
    assert timeline.count("falls asleep") == timeline.count("wakes up") == 2


@pytest.mark.long
@settings(max_examples=30)
@given(testing.schedules(GENESIS, faults=["sleep"], orders=False))
def test_hours_pass_only_while_all_peers_sleep(schedule):
    state = FaultState(schedule.peers)
    for step in schedule.steps:
        if isinstance(step, Begin):
            state.begin(step.fault)
        elif isinstance(step, End):
            state.end(step.number)
        else:
            assert step.milliseconds < 60_000 or not state.up


def test_sleep_is_drawn_only_on_request():
    assert set(testing.FAULT_KINDS) - set(testing.DEFAULT_FAULTS) == {"sleep"}
