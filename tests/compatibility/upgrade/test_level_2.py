"""Witnesses of 0.14 and of this version raise a network's level together, and use its rules."""

import pytest
import trio
from compatibility.upgrade.mixed_network import KEYS, NAMES, RELEASE_0_14, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.encoding import encode

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_14
WITNESSES, QUORUM = NAMES[:4], NAMES[:3]
CAPPED = gb.Market("TEA", max_open_orders=1)


async def begin_mixed(network):
    await network.start(network.old, "alice", "dave", "erin")
    await network.start(gb, "bob", "carol")
    await network.trade("alice", "erin")


def capping(version):
    return version.ListMarket(version.Market("TEA", max_open_orders=1))


async def test_mixed_quorum_raises_the_level_and_applies_its_rules(old, tmp_path):
    async with mixed_network(old, tmp_path, members=NAMES[:5], level=1, loss=0.05) as network:
        await begin_mixed(network)
        with pytest.raises(gb.UsageError, match="needs protocol level 2"):
            await network.approve(["bob"], capping)
        for name in QUORUM:
            await network.pass_checkpoints("alice", 2)
            assert network["alice"].protocol_level == 1
            await network.approve([name], lambda it: it.Upgrade(level=2))
        await network.until_all(lambda peer: peer.protocol_level == 2)

        await network.approve(QUORUM, capping)
        await network.until_all(lambda peer: peer.genesis.market("TEA").max_open_orders == 1)
        for name in ("bob", "erin"):
            await network.place(name, "sell", 20)
            assert (await network.place(name, "sell", 21)).order.reason == "too-many-orders"
        await network.approve(["alice", "bob"], lambda it: it.Admit(KEYS["frank"], witness=False))
        for name in ("alice", "bob"):
            await network[name].withdraw_approvals(KEYS["frank"])
        await network.approve(QUORUM, lambda it: it.Demote(KEYS["dave"]))
        await network.until_all(lambda peer: len(peer.membership.witnesses) == 3)
        await network.pass_checkpoints("alice", 2)
        await network.until_all(lambda peer: not peer.membership.proposals)
        await network.trade("dave", "carol")
        assert await network.check_settlement() == 0


async def test_early_approvals_change_no_root_and_a_peer_can_return(old, tmp_path):
    async with mixed_network(old, tmp_path, members=NAMES[:5], level=1) as network:
        await begin_mixed(network)
        await network["bob"].approve(gb.Admit(KEYS["frank"], witness=False))
        await network.list_market(["bob"], "JAM")
        await network["carol"].approve(gb.Upgrade(level=2), force=True)
        for name in QUORUM:
            for early in [7, KEYS["frank"]], [8, b"JAM"], [9, KEYS["bob"]], [4, CAPPED.fields(), 1]:
                await network[name]._driver.submit((), encode(early))
        await network.pass_checkpoints("erin", 3)
        await network.start(old, "carol", alone=None)
        await network.trade("carol", "erin")
        await network.check_settlement()
        assert network["carol"].damage == () and network["bob"].protocol_level == 1
        assert network["bob"].upgrade.ready == (KEYS["carol"],), "0.14 reads the stored consent"
        assert len({network[name].checkpoint for name in network.running}) == 1


async def test_false_consent_does_not_stall_finality(old, tmp_path):
    async with mixed_network(old, tmp_path, level=1) as network:
        await begin_mixed(network)
        await network.approve(["bob", "carol"], lambda it: it.Upgrade(level=2))
        pings = network["dave"].running._peering.pings
        pings.announce(old.overlay.capabilities.Capability.WANTS_LEVEL, True, at_once=True)
        for _ in range(20):
            with trio.fail_after(5):
                await network.trade("alice", "erin")
            await trio.sleep(1)
        assert network["bob"].protocol_level == 1
