"""A peer follows the clock of its only link only if both run this version."""

from pathlib import Path
from types import ModuleType

import pytest
import trio
from compatibility.upgrade.mixed_network import RELEASE_0_5, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.util.clocks import default_clock

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_5


@pytest.mark.parametrize(("outdated", "error_s"), [("alice", -0.7), ("bob", -0.7), (None, -0.5)])
async def test_link_to_0_5_measures_uncorrected_clocks(
    old: ModuleType, tmp_path: Path, outdated: str | None, error_s: float
) -> None:
    clock = default_clock()
    async with mixed_network(old, tmp_path, witnesses=1, latency_s=(0.01, 0.01)) as network:
        await network.start(old if outdated == "alice" else gb, "alice")
        await network.start(old if outdated == "bob" else gb, "bob", clock=lambda: clock() - 1.2)
        await trio.sleep(15)
        times = [network[name]._driver.local_time() for name in ("alice", "bob")]
        errors_s = [time.timestamp() - clock() for time in times]
        assert errors_s == pytest.approx([-0.5, error_s], abs=0.005)
        await network.trade("alice", "bob")
