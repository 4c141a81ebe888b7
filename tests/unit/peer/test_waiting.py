"""``Waits.until`` wakes on its trigger or deadline only, and ends in one way."""

import pytest
import trio
from support.scenario import GENESIS, limit
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.peer import inspection
from gossipbook.peer.waiting import Change

pytestmark = virtual_time


class Condition:
    """A condition that counts how often it is checked."""

    def __init__(self, holds=lambda: False):
        self.holds, self.checks = holds, 0

    def __call__(self):
        self.checks += 1
        return self.holds()


async def test_step_ends_a_wait_at_once():
    async with gb.open_peers(GENESIS, 2, link=gb.Link(latency=(0.013, 0.013))) as (ann, bob):
        await ann.submit(limit())
        sent_s = trio.current_time()
        await inspection.wait_until(bob, lambda: bob.entry_count)
        assert trio.current_time() - sent_s == pytest.approx(0.013, abs=0.002)


async def test_wait_for_finality_sleeps_through_pings_and_wakes_for_a_seal():
    async with gb.open_peers(GENESIS, 2, witnesses=1) as (ann, bob):
        await trio.sleep(3)
        number = bob.finality.seal
        is_sealed = Condition(lambda: bob.replica.sealed.number > number)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: bob._driver.waits.until(is_sealed, on=Change.FINALITY))
            await trio.sleep(30)
            assert is_sealed.checks == 1
            await ann.submit(limit())
            sent_s = trio.current_time()
        assert trio.current_time() - sent_s < 0.2


async def test_condition_is_checked_again_at_its_deadline():
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,):
        await trio.sleep(3)
        end_s = trio.current_time() + 7.25
        is_time = Condition(lambda: trio.current_time() >= end_s)
        await peer._driver.waits.until(
            is_time, on=Change.FINALITY, recheck_in_s=lambda: end_s - trio.current_time()
        )
        assert (trio.current_time(), is_time.checks) == (end_s, 2)


@pytest.mark.parametrize("fault", ["clock", "partition"])
async def test_change_of_the_clock_or_the_links_wakes_a_wait_for_finality(fault):
    async with testing.open_cluster(GENESIS, 1 if fault == "clock" else 2, witnesses=1) as cluster:
        await trio.sleep(3)
        never, waits = Condition(), cluster.peers[-1]._driver.waits
        if fault == "clock":
            cluster.set_clock_offset(0, 1)
        else:
            cluster.partition([0])
        with trio.move_on_after(20):
            await waits.until(never, on=Change.FINALITY)
        assert 2 <= never.checks <= 4


async def test_conditions_that_read_do_not_wake_each_other():
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (peer,):
        reads = Condition(lambda: peer.book("ONE").orders)
        with trio.move_on_after(2):
            async with trio.open_nursery() as nursery:
                for _ in range(2):
                    nursery.start_soon(peer._driver.waits.until, reads)
        assert reads.checks < 100


@pytest.mark.parametrize("on", [Change.STEP, Change.FINALITY, (b"x" * 32, 0)], ids=str)
async def test_closing_ends_present_and_later_waits_unless_their_condition_holds(on):
    async def wait(waits):
        with pytest.raises(gb.PeerClosed, match="is closed"):
            await waits.until(lambda: False, on=on)

    async with trio.open_nursery() as nursery, gb.open_peers(GENESIS, 1) as (peer,):
        waits = peer._driver.waits
        nursery.start_soon(wait, waits)
        await trio.sleep(1)
    await wait(waits)
    await waits.until(lambda: True, on=on)
    assert waits.waking_count == 0
    assert not await waits.at_most(5, lambda: False)


async def test_bounded_wait_reports_whether_the_condition_came_true():
    async with gb.open_peers(GENESIS, 1) as (peer,):
        waits, began_s = peer._driver.waits, trio.current_time()
        assert not await waits.at_most(2, lambda: False)
        assert trio.current_time() == began_s + 2
        assert await waits.at_most(5, lambda: trio.current_time() > began_s + 3)
