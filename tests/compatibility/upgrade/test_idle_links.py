"""Peers of a release and of this version close no live link, and ping idle ones rarely."""

from pathlib import Path
from types import ModuleType

import pytest
import trio
from compatibility.upgrade.mixed_network import RELEASE_0_7, RELEASE_0_14, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]


@pytest.fixture(params=[RELEASE_0_7, RELEASE_0_14], ids=["0.7", "0.14"])
def old(request: pytest.FixtureRequest, package_of) -> ModuleType:
    """Release 0.7 is the last in which only a ping proves that a link is alive."""
    return package_of(request.param)


async def test_release_keeps_its_links_to_idle_peers(old: ModuleType, tmp_path: Path) -> None:
    async with mixed_network(old, tmp_path, witnesses=3) as network:
        await network.start(old, "alice")
        await network.start(gb, "bob", "carol")
        await network.trade("alice", "bob")
        await trio.sleep(20)
        alice, bob = (network[name].running.statistics for name in ("alice", "bob"))
        before = [(peer.links_lost, peer.received_count["Ping"]) for peer in (alice, bob)]
        await trio.sleep(40)
        for peer, (lost, pings) in zip((alice, bob), before, strict=True):
            assert peer.links_lost == lost
            assert peer.received_count["Ping"] - pings == pytest.approx(2 * 4, abs=2)
        await network.trade("alice", "carol")


@pytest.mark.parametrize("loss", [0, 0.1])
async def test_no_live_link_closes_in_a_slow_market(old, tmp_path, loss) -> None:
    async with mixed_network(old, tmp_path, witnesses=3, loss=loss) as network:
        await network.start(old, "alice", "dave")
        await network.start(gb, "bob", "carol", "erin")
        for pause_s in (1, 4, 8, 12, 25):
            await network.trade("dave", "erin")
            await trio.sleep(pause_s)
        events = [event for events in network.events.values() for event in events]
        assert not [event for event in events if "silent" in getattr(event, "reason", "")]
        assert all(len(network[name].peers()) == 4 for name in network.running)
