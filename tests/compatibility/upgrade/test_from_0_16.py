"""Peers of 0.16 do not link to this version, so all members of a network upgrade together."""

import pytest
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.upgrade.mixed_network import NAMES, mixed_network
from support.virtual_time import virtual_time

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = PREVIOUS_RELEASE
WITNESSES = NAMES[:4]


async def test_trades_become_final_after_the_upgrade_and_0_16_refuses_the_stores(old, tmp_path):
    async with mixed_network(old, tmp_path, members=WITNESSES) as network:
        await network.start(old, *WITNESSES)
        await network.trade("alice", "dave")
        await network.pass_checkpoints("alice", 2)
        await network.upgrade(*WITNESSES)
        await network.trade("alice", "dave")
        assert await network.check_settlement() == 0
        await network.stop("alice")
        with pytest.raises(old.StoreError, match="another version"):
            await network.start(old, "alice")
