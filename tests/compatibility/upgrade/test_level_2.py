"""Protocol level 2, with peers of the unchanged release 0.5."""

from contextlib import asynccontextmanager
from importlib import import_module

import pytest
import trio
from compatibility.upgrade.mixed_network import (
    KEYS,
    NAMES,
    RELEASE_0_5,
    MixedNetwork,
    fills,
    mixed_network,
)
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.encoding import encode
from gossipbook.gossip.capabilities import Capability
from gossipbook.peer.invitation import Invitation

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_5
WITNESSES, QUORUM = NAMES[:4], NAMES[:3]
CAPPED = gb.Market("TEA", max_open_orders=1)


@asynccontextmanager
async def network_with_bans(old, folder, **options):
    async with trio.open_nursery() as nursery:
        network = MixedNetwork(old, folder, nursery, **options)
        yield network
        await network.stop(*network.running)


async def upgrade_witnesses(network):
    await network.start(network.old, *NAMES[:5])
    await network.trade("alice", "erin")
    for name in WITNESSES:
        await network.start(gb, name, alone=None)
        await network.trade(name, "erin")
    await trio.sleep(5)
    assert network["alice"].protocol_level == 1


async def cap_and_cross(network):
    """Make a trade whose price depends on the cap: 10 with it, and 9 without."""
    await network.approve(QUORUM, lambda _: gb.ListMarket(CAPPED))
    await network.until_listed(CAPPED)
    await network.place("bob", "sell", 10)
    assert (await network.place("bob", "sell", 9)).order.reason == "too-many-orders"
    await network.place("carol", "buy", 10)
    await trio.sleep(3)


@pytest.mark.parametrize(("loss", "refuses_links"), [(0.1, True), (0, False)])
async def test_old_member_stops_safely_and_returns_upgraded(old, tmp_path, loss, refuses_links):
    async with network_with_bans(old, tmp_path, loss=loss) as network:
        await upgrade_witnesses(network)
        with pytest.raises(gb.UsageError, match="needs protocol level 2"):
            await network["alice"].approve(gb.ListMarket(CAPPED))
        with pytest.raises(gb.UsageError, match="would cut off"):
            await network["alice"].approve(gb.Upgrade(level=2))
        for name in () if refuses_links else WITNESSES:
            network[name].running._peering._close_refused = lambda *_: None
        for name in QUORUM:
            assert network["alice"].protocol_level == 1
            await network.pass_checkpoints("alice", 2)
            await network[name].approve(gb.Upgrade(level=2), force=True)
        await trio.sleep(10)
        assert {network[name].protocol_level for name in WITNESSES} == {2}
        stopped_at = network["erin"].finality.seal
        await cap_and_cross(network)
        await network.pass_checkpoints("alice", 4)
        await trio.sleep(90)
        assert network["erin"].finality.seal == stopped_at
        assert fills(await network["erin"].ledger("TEA")) == network.traded
        await network.start(gb, "erin", "frank", "alice", alone=None)
        await network.until_all(lambda peer: peer.protocol_level == 2)
        ledgers = [fills(await network[name].ledger("TEA")) for name in NAMES]
        assert all(ledger == ledgers[0] for ledger in ledgers) and ledgers[0][-1][2] == 10
        await network.stop("alice", "frank")
        for name in ("alice", "frank"):
            before = network.store_of(name).read_bytes()
            with pytest.raises(gb.StoreError, match="supports 4 to 7"):
                async with network._open(old, name, {}):
                    pass
            assert network.store_of(name).read_bytes() == before


async def test_early_approvals_change_no_root_and_a_peer_can_return(old, tmp_path):
    async with mixed_network(old, tmp_path, members=NAMES[:5]) as network:
        await network.start(old, "dave", "erin")
        await network.start(gb, *QUORUM)
        await network.trade("alice", "erin")
        await network["alice"].approve(gb.Admit(KEYS["frank"], witness=False))
        await network.list_market(["alice"], "JAM")
        for name in QUORUM:
            await network[name].approve(gb.Upgrade(level=2), force=True)
            for early in [7, KEYS["frank"]], [8, b"JAM"], [9, KEYS["bob"]], [4, CAPPED.fields(), 1]:
                await network[name]._driver.submit((), encode(early))
        await network.pass_checkpoints("erin", 3)
        assert network["alice"].protocol_level == 1
        await network.start(old, "carol", alone=None)
        await network.trade("carol", "erin")
        await network.check_settlement()
        assert network["carol"].damage == ()
        assert len({network[name].checkpoint for name in network.running}) == 1


async def test_false_consent_does_not_stall_finality(old, tmp_path):
    async with mixed_network(old, tmp_path) as network:
        await upgrade_witnesses(network)
        for name in NAMES[:2]:
            await network[name].approve(gb.Upgrade(level=2), force=True)
        network["carol"].running._peering.announce(Capability.WANTS_LEVEL, True, at_once=True)
        for _ in range(20):
            with trio.fail_after(5):
                await network.trade("alice", "erin")
            await trio.sleep(1)
        assert network["alice"].protocol_level == 1


async def test_old_release_refuses_a_genesis_with_a_cap(old, tmp_path):
    gb.Genesis("club", [CAPPED]).save(tmp_path / "club.network")
    with pytest.raises(gb.UsageError, match="or a newer one"):
        old.Genesis.load(tmp_path / "club.network")


@real_time
async def test_old_guest_is_told_to_upgrade_and_is_not_admitted(old, tmp_path):
    exchange = import_module(f"{old.__name__}.transport.join_exchange")
    async with gb.start_market(tmp_path / "ann", listen="127.0.0.1:0") as ann:
        invitation = Invitation.parse(ann.invite())
        options = {"pin": invitation.pin, "secret": invitation.secret, "network_id": b""}
        guest = old.Keypair.generate()
        reply = await exchange.ask_inviter(invitation.address, guest, name="cy", **options)
        assert "upgrade gossipbook" in reply.reason
        assert ann.membership.members == (ann.peer_id,)
        assert ann.genesis.markets[0].max_open_orders == 10_000
