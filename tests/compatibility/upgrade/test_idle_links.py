"""A link rests only if both ends run this version."""

from pathlib import Path
from types import ModuleType

import pytest
import trio
from compatibility.upgrade.mixed_network import RELEASE_0_5, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_5


async def test_0_5_keeps_its_links_to_idle_peers(old: ModuleType, tmp_path: Path) -> None:
    async with mixed_network(old, tmp_path, witnesses=3) as network:
        await network.start(old, "alice")
        await network.start(gb, "bob", "carol")
        await network.trade("alice", "bob")
        await trio.sleep(20)
        alice, bob = (network[name].running.statistics for name in ("alice", "bob"))
        before = [(peer.links_lost, peer.received_count["Ping"]) for peer in (alice, bob)]
        await trio.sleep(40)
        for peer, (lost, pings), expected in zip((alice, bob), before, (80, 44), strict=True):
            assert peer.links_lost == lost
            assert peer.received_count["Ping"] - pings == pytest.approx(expected, abs=6)
        await network.trade("alice", "carol")
