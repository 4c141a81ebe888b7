"""Peers of 0.5 are refused with the remedy, and their stores continue."""

import pytest
import trio
from compatibility.upgrade.mixed_network import NAMES, RELEASE_0_5, fills, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.overlay.capabilities import TOO_OLD

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_5
QUORUM = NAMES[:3]


@pytest.mark.parametrize("raises_level", [False, True])
async def test_refused_peers_finalize_nothing_wrong_and_return_upgraded(
    old, tmp_path, caplog, raises_level
):
    async with mixed_network(old, tmp_path, loss=0.05) as network:
        await network.start(old, *NAMES[:5])
        await network.trade("alice", "erin")
        await network.stop(*QUORUM)
        await network.start(gb, *QUORUM)
        if raises_level:
            await network.approve(QUORUM, lambda _: gb.Upgrade(level=2))
        await network.trade("alice", "bob")
        await network.pass_checkpoints("alice", 3)
        await trio.sleep(20)
        assert network["alice"].protocol_level == (2 if raises_level else 1)
        assert TOO_OLD in caplog.text and network["alice"].upgrade.outdated == ()
        for name in ("dave", "erin"):
            final = fills(await network[name].ledger("TEA"))
            assert final and final == network.traded[: len(final)]

        await network.start(gb, "dave", "erin", alone=None)
        await network.stop("carol")  # so that Dave has to vote
        await network.trade("erin", "dave")
        assert await network.check_settlement() == 0


async def test_0_5_refuses_the_files_of_level_2_and_leaves_them_alone(old, tmp_path):
    async with mixed_network(old, tmp_path, witnesses=1) as network:
        await network.start(gb, "alice")
        await network.trade("alice", "alice")
        await network.stop("alice")
        before = network.store_of("alice").read_bytes()
        with pytest.raises(gb.StoreError, match="supports 4 to 7"):
            async with network._open(old, "alice", {}):
                pass
        assert network.store_of("alice").read_bytes() == before
    gb.Genesis("club", [gb.Market("TEA", max_open_orders=1)]).save(tmp_path / "capped.network")
    with pytest.raises(gb.UsageError, match="or a newer one"):
        old.Genesis.load(tmp_path / "capped.network")
