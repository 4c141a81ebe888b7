"""A link rests whichever of 0.7 and this version its ends run."""

from pathlib import Path
from types import ModuleType

import pytest
import trio
from compatibility.upgrade.mixed_network import RELEASE_0_7, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_7


async def test_0_7_keeps_its_links_to_idle_peers(old: ModuleType, tmp_path: Path) -> None:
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
