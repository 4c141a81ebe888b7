"""Dials that outlast their timeout."""

import pytest
import trio
from support.homes import group_of
from support.repetition import repeated
from support.virtual_time import virtual_time

from gossipbook.transport.memory import MemoryEndpoint

pytestmark = virtual_time


@pytest.mark.long
async def test_address_is_gossiped_if_a_dial_succeeds_after_its_timeout():
    # The first dial takes 4.5 s, and cancels the second, which began after its timeout of 3 s.
    async with group_of(["first", "second", "home1"], ["first"], latency_s=1.5) as group:
        await group.start("first")
        await group.start("second", "first")
        await trio.sleep(10)
        await group.start("home1", "second")
        await group.until_meshed(["first", "home1"], within_s=30)


@pytest.mark.long
@pytest.mark.parametrize("apart_s", repeated([30, 37, 44], in_ci=1))
@pytest.mark.parametrize("handshake_s", [3.3, 7.7])  # of this transport and of TLS, at 2.2 s
async def test_first_dial_after_a_partition_relinks_despite_a_slow_handshake(handshake_s, apart_s):
    names = ["first", "second"]
    async with group_of(names, latency_s=handshake_s / 3) as group:
        await group.start("first")
        await group.start("second", "first")
        await trio.sleep(20)
        group.network.partition(["first"])
        await trio.sleep(apart_s)
        assert not group.links("first") and not group.links("second")
        group.network.heal()
        await group.until_meshed(names, within_s=3.7 + handshake_s)  # a timeout and its back-off


async def test_at_most_four_dials_to_a_dead_address_are_open(monkeypatch):
    open_dials, counts, dial = [], [], MemoryEndpoint.dial

    async def counted_dial(endpoint, address, expected):
        open_dials.append(address)
        counts.append(open_dials.count(b"first"))
        try:
            return await dial(endpoint, address, expected)
        finally:
            open_dials.remove(address)

    async with group_of(["first", "home1"]) as group:
        await group.start("first")
        await group.start("home1", "first")
        await trio.sleep(5)
        await group.tasks.crash("first")
        group.network.partition(["first"])
        monkeypatch.setattr(MemoryEndpoint, "dial", counted_dial)
        await trio.sleep(70)
    assert max(counts) == 4
    assert len(counts) <= 70 / 3
