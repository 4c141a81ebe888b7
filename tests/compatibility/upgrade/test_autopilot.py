"""Volunteers of 0.14 and of this version share the seats, and hand over to each other."""

import pytest
import trio
from compatibility.upgrade.mixed_network import (
    KEYS,
    NAMES,
    RELEASE_0_11,
    RELEASE_0_14,
    mixed_network,
)
from support.guests import final_reply, invite
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.transport.join_frames import Refusal, Welcome

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_14


def autopilot_market(old, folder, members):
    return mixed_network(old, folder, members=members, witnesses=1, quorum="majority")


async def until_seated(network, *names):
    keys = {KEYS[name] for name in names}
    await network.until_all(lambda peer: {*peer.membership.witnesses} == keys)


async def test_market_upgrades_peer_by_peer_and_finalizes_during_each_absence(old, tmp_path):
    async with autopilot_market(old, tmp_path, NAMES[:3]) as network:
        await network.start(old, *NAMES[:3], autopilot=True)
        for name in NAMES[:3]:
            await until_seated(network, *NAMES[:3])
            await network.stop(name)
            with trio.fail_after(5):
                await network.trade(*network.running)
            await network.until_all(lambda peer: len(peer.membership.witnesses) == 1)
            await network.start(gb, name, autopilot=True, alone=None)
        await until_seated(network, *NAMES[:3])
        assert await network.check_settlement() == 0


async def test_sole_seat_passes_to_this_version_and_back(old, tmp_path):
    async with autopilot_market(old, tmp_path, NAMES[:3]) as network:
        await network.start(old, "alice", autopilot=True)
        for giver, taker, version in ("alice", "bob", gb), ("bob", "carol", old):
            await network.start(version, taker, autopilot=True)
            await network.trade(giver, taker)
            await network.stop(giver)
            await until_seated(network, taker)
        await network.start(gb, "alice", autopilot=True, alone=None)
        await network.trade("carol", "alice")
        assert await network.check_settlement() == 0


@pytest.mark.parametrize("released", [("alice", "dave"), ("bob", "carol")], ids=" and ".join)
async def test_seats_settle_although_0_11_ranks_volunteers_differently(
    package_of, released, tmp_path
):
    """The founder has been away, and so is no longer the longest volunteer."""
    old = package_of(RELEASE_0_11)
    async with autopilot_market(old, tmp_path, NAMES[:4]) as network:
        for name in *NAMES[:4], "alice":
            await network.start(old if name in released else gb, name, autopilot=True)
            await trio.sleep(4)
        for leaver, seat_count in ("dave", 3), ("carol", 1):
            await network.stop(leaver)
            await trio.sleep(15)
            seal_number = network["bob"].replica.sealed.number
            await trio.sleep(20)
            assert network["bob"].replica.sealed.number == seal_number
            assert len(network["bob"].membership.witnesses) == seat_count
        await network.trade("alice", "bob")


async def test_call_and_guest_fail_for_good_with_the_name_of_a_witness_of_0_11(
    package_of, tmp_path
):
    old = package_of(RELEASE_0_11)
    async with autopilot_market(old, tmp_path, NAMES[:2]) as network:
        await network.start(old, "alice", autopilot=True)
        await network.start(gb, "bob", autopilot=True)
        bob = network["bob"]
        with trio.fail_after(20), pytest.raises(gb.UsageError, match=r"has failed.*: alice$"):
            await bob.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))
        invitation = invite(bob)
        with trio.fail_after(20):
            refusal = await final_reply(bob, invitation, KEYS["carol"], "carol")
        assert isinstance(refusal, Refusal) and "approve it: alice" in str(refusal)

        await network.stop("alice")
        await until_seated(network, "bob")
        await trio.sleep(10)
        assert bob.genesis.market("TEA").closes is None and len(bob.membership.members) == 2
        assert isinstance(await final_reply(bob, invitation, KEYS["carol"], "carol"), Welcome)
