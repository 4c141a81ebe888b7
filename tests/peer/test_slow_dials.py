"""Dials that outlast their timeout."""

import trio
from support.homes import group_of
from support.virtual_time import virtual_time

pytestmark = virtual_time


async def test_address_is_gossiped_if_a_dial_succeeds_after_its_timeout():
    # The first dial takes 4.5 s, and cancels the second, which began after its timeout of 3 s.
    async with group_of(["first", "second", "home1"], ["first"], latency_s=1.5) as group:
        await group.start("first")
        await group.start("second", "first")
        await trio.sleep(10)
        await group.start("home1", "second")
        await group.until_meshed(["first", "home1"], within_s=30)
