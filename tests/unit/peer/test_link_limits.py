"""A publicly reachable peer accepts links from many members behind NAT, up to its link limit."""

import pytest
import trio
from support.homes import group_of
from support.repetition import distinct
from support.trio_peers import drain_events, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip.framework.events import DialRefused

pytestmark = virtual_time

SMALL = {"link_target": 2, "link_limit": 3, "links_dialled": 1}


def homes(count):
    return [f"home{number}" for number in range(count)]


@pytest.mark.long
@pytest.mark.parametrize("count", distinct([20, 200], in_ci=1))
async def test_one_server_accepts_all_members_by_default(count):
    async with group_of(["server", *homes(count)], ["server"]) as group:
        await group.start("server", alone=True)
        for home in homes(count):
            await group.start(home, "server")
        await trio.sleep(3)
        assert len(group["server"].links()) == count
        await group.final_after(homes(count)[-1])


@pytest.mark.long
async def test_member_refused_by_a_full_server_learns_why_and_connects_later():
    config = gb.GossipConfig(**SMALL, crowd_limit=4)
    async with group_of(["server", *homes(5)], ["server"]) as group:
        await group.start("server", alone=True, config=config)
        for home in homes(4):
            await group.start(home, "server")
        await trio.sleep(1)
        late = await group.start("home4", "server")
        async with late.events() as events:
            await trio.sleep(5)
            (refusal,) = await drain_events(events, DialRefused)
        assert "no room" in refusal.reason and "--max-links" in refusal.reason
        assert len(group["server"].links()) == 4
        assert late.statistics().gossip.links_lost <= 4, "it backs off"
        await group.tasks.close("home0")
        await until(lambda: "home4" in group.links("server"), "it enters", within_s=60)


async def test_full_server_still_accepts_a_witness():
    config = gb.GossipConfig(**SMALL, crowd_limit=3)
    async with group_of(["server", *homes(4)], ["home3"]) as group:
        await group.start("server", config=config)
        for home in homes(4):
            await group.start(home, "server")
            await trio.sleep(1)
        assert group.links("server").keys() == {*homes(4)}


@pytest.mark.long
async def test_peers_beyond_the_link_limit_move_to_other_peers():
    names = [f"peer{number}" for number in range(40)]
    async with group_of(names, names[:1]) as group:
        await group.start(names[0], alone=True)
        for name in names[1:]:
            await group.start(name, names[0])
        await trio.sleep(30)
        degrees = [len(group[name].links()) for name in names]
        assert min(degrees) >= 2 and max(degrees) <= gb.GossipConfig().link_limit
