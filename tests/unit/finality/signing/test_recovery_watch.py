"""What guests and newcomers do while the sole witness recovers."""

from functools import partial

import pytest
import trio
from support.lies import ORDER
from support.recoveries import (
    EARLY,
    HOST,
    LATE,
    STRANGER,
    club_that_misses_a_known_member,
    club_that_misses_an_unknown_member,
    recovering_pair,
    votes,
)
from support.virtual_time import virtual_time

pytestmark = pytest.mark.long


@pytest.mark.parametrize("paused", [HOST, LATE])
@virtual_time
async def test_order_of_a_newcomer_waits_for_its_admission(paused):
    async with recovering_pair("lost") as cluster:
        await trio.sleep(3)
        assert await cluster.join() == LATE
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.peers[LATE].place, ORDER)
            await trio.sleep(3)
            cluster.sleep(paused, stops_clock=False)
            await trio.sleep(25)
            cluster.wake(paused)
        assert cluster.peers[LATE].orders()
        assert trio.current_time() < 52  # the wait, the pause and a few seconds


def test_newcomer_waits_only_a_minute_longer_if_no_member_comes():
    club = club_that_misses_a_known_member(strangers=1)
    club.reboot(STRANGER)
    pending = club.submit_nowait(STRANGER, ORDER)
    assert 60 < club.seconds_until(lambda: pending.error, at_most=80) < 68


@pytest.mark.parametrize("index", [HOST, EARLY])
def test_unknown_keys_are_refused_as_soon_as_she_votes(index):
    club = club_that_misses_an_unknown_member()
    access = club.peers[index].running._peering._access
    may_link = partial(access.may_link, club.peers[LATE].peer_id, dialled=False)
    while not votes(club):
        assert may_link() and club.now < 60
        club.run_for(0.005)
    club.run_for(0.08)
    assert not may_link()
