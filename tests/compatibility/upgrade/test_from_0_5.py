"""A network of 0.5, whose seals are of level 1, continues with the same stores."""

import pytest
from compatibility.upgrade.mixed_network import NAMES, RELEASE_0_5, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, pytest.mark.release, virtual_time]

RELEASE = RELEASE_0_5
QUORUM = NAMES[:3]


async def test_upgraded_quorum_finalizes_and_the_others_follow(old, tmp_path):
    async with mixed_network(old, tmp_path, loss=0.05) as network:
        await network.start(old, *NAMES[:5])
        await network.trade("alice", "erin")
        await network.upgrade(*QUORUM)
        await network.trade("alice", "bob")
        await network.pass_checkpoints("alice", 3)

        await network.start(gb, "dave", "erin", alone=None)
        await network.stop("carol")  # so that Dave has to vote
        await network.trade("erin", "dave")
        assert await network.check_settlement() == 0
