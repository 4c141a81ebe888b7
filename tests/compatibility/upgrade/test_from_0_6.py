"""Releases 0.6 to 0.12 have this version's wire format, so their peers are not refused."""

import pytest
from compatibility.upgrade.mixed_network import (
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
    mixed_network,
)
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_6


@pytest.mark.parametrize(
    "between",
    [RELEASE_0_7, RELEASE_0_8, RELEASE_0_9, RELEASE_0_10, RELEASE_0_11, RELEASE_0_12],
    ids=["0.7", "0.8", "0.9", "0.10", "0.11", "0.12"],
)
async def test_quorum_of_three_releases_finalizes_and_then_upgrades(
    old, between, package_of, tmp_path
):
    """The fourth witness never runs, so every seal needs the vote of each release."""
    async with mixed_network(old, tmp_path, loss=0.05) as network:
        await network.start(old, "alice")
        await network.start(package_of(between), "bob")
        await network.start(gb, "carol")
        await network.trade("alice", "carol")
        await network.pass_checkpoints("bob", 2)
        assert await network.check_settlement() == 0
        await network.start(gb, "alice", alone=None)
        await network.trade("alice", "bob")
        assert await network.check_settlement() == 0
