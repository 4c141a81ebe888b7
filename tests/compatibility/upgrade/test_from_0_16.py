"""Peers of 0.16 link to this version, so a network can be upgraded one peer at a time."""

import pytest
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.upgrade.mixed_network import NAMES, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = PREVIOUS_RELEASE
WITNESSES = NAMES[:4]


async def test_trades_become_final_while_the_witnesses_are_upgraded_one_by_one(old, tmp_path):
    async with mixed_network(old, tmp_path, members=WITNESSES) as network:
        await network.start(old, *WITNESSES)
        await network.trade("alice", "dave")
        await network.pass_checkpoints("alice", 2)
        for name in WITNESSES:
            await network.start(gb, name, alone=None)
            await network.trade("alice", "dave")
        assert await network.check_settlement() == 0
