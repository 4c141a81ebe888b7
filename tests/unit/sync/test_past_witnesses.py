"""A volunteer with a lost or restored store awaits the past witnesses before it seals alone.

The members have real folders, and run in virtual time.
"""

import random
import shutil
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
import trio
from campaigns.folders.machines import Machine, Process, without_sockets
from support.protocol_driver import key
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.cli.prompt.session import Session
from gossipbook.folder import joining
from gossipbook.services.health import why_behind
from gossipbook.signing import recovery_wait

pytestmark = [virtual_time, pytest.mark.long, pytest.mark.usefixtures("short_recovery_wait")]

LONG_S = 10
"""Much longer than the shortened recovery wait."""


class Club:
    """The volunteers Ann and Bob, and the plain members Cat and Dan."""

    def __init__(self, folder, nursery):
        self.machines = [
            Machine(name, folder / name, f"127.0.0.1:{port}")
            for port, name in enumerate(["ann", "bob", "cat", "dan"], 7001)
        ]
        self.ann, self.bob, self.cat, self.dan = self.machines
        self._network, self._nursery = gb.MemoryNetwork(seed=1), nursery

    async def run(self, machine, opening):
        await self._nursery.start(Process(machine, self._network).run, opening)
        return machine.process.peer

    async def start(self, machine, **options):
        options.setdefault("autopilot", machine in (self.ann, self.bob))
        others = [other.address for other in self.machines if other.is_running]
        return await self.run(machine, gb.open_folder(machine.folder, bootstrap=others, **options))

    async def stop(self, *machines):
        for machine in machines:
            if machine.is_running:
                await machine.process.stop()

    async def found(self):
        """Leave only Cat running, and Bob, to whom Ann has handed over."""
        opening = gb.start_market(self.ann.folder, listen=self.ann.address, autopilot=True)
        self.invitation = (await self.run(self.ann, opening)).invite(uses=3)
        for guest in self.dan, self.cat, self.bob:
            opening = gb.join_market(self.invitation, guest.folder, autopilot=guest is self.bob)
            await self.run(guest, opening)
        await self.stop(self.dan, self.ann)
        assert self.bob.process.is_sole_witness
        await trade(self.cat, 10)

    async def hand_back_without_cat(self):
        await self.stop(self.cat, self.bob)
        await self.start(self.bob)
        await self.start(self.ann)
        await trade(self.ann, 20)
        await self.stop(self.bob, self.ann)
        assert self.ann.process.is_sole_witness
        await self.start(self.cat)

    async def lose_store(self, **options):
        await self.stop(self.bob)
        self.bob.lose_folder()
        return await self.start(self.bob, **options)

    async def restore_backup(self, saved):
        await self.stop(self.bob)
        self.bob.back_up(saved)
        self.bob.restore_store(saved)
        await self.start(self.bob)

    async def assert_bob_awaits(self, names):
        await trio.sleep(LONG_S)
        process = self.bob.process
        (notice,) = [text for text in process.warnings if "heard from" in text]
        assert f"heard from {names};" in notice and "omit --autopilot" in notice
        assert why_behind(process.peer) == f"not caught up: {notice}"


@asynccontextmanager
async def open_club(folder):
    with without_sockets(random.Random(1)), trio.fail_after(300):
        async with trio.open_nursery() as nursery:
            club = Club(folder, nursery)
            await club.found()
            yield club
            await club.stop(*club.machines)


def crossing(price):
    return [gb.LimitOrder("DEMO", side, price=price, quantity=1) for side in ("sell", "buy")]


async def trade(machine, price):
    with trio.fail_after(LONG_S):
        await machine.process.peer.place(crossing(price))


async def final_prices(peer):
    return [trade.price for trade in await peer.ledger("DEMO")]


@pytest.mark.parametrize("store", ["lost", "backup", "outdated copy"])
async def test_forgotten_handover_leaves_one_history_also_after_a_restart(tmp_path, store):
    async with open_club(tmp_path) as club:
        bob, saved = club.bob, tmp_path / "saved"
        if store == "backup":
            bob.back_up(saved)
        elif store == "outdated copy":
            bob.save_store(saved)
            await club.cat.process.peer.place(gb.LimitOrder("DEMO", "buy", price=1, quantity=1))
        await club.hand_back_without_cat()
        bob.lose_folder()
        if store != "lost":
            bob.restore_store(saved)
        await club.start(bob)
        await club.assert_bob_awaits("ann")
        cat = club.cat.process.peer
        await cat.submit(crossing(30))
        await club.stop(bob)
        await club.start(bob)
        await club.assert_bob_awaits("ann")
        assert await final_prices(cat) == [10]

        ann = await club.start(club.ann)
        await trio.sleep(LONG_S)
        for peer in ann, bob.process.peer, cat:
            assert await final_prices(peer) == [10, 20, 30]


async def test_join_market_returns_once_the_past_witness_has_no_later_seal(tmp_path):
    """Dan, who has never been a witness, stays away."""
    async with open_club(tmp_path) as club:
        await club.stop(club.bob)
        club.bob.delete_store()
        joining.ask_inviter = AsyncMock(side_effect=gb.Unreachable("away"))  # until the club closes
        opening = gb.join_market(
            club.invitation, club.bob.folder, autopilot=True, bootstrap=[club.cat.address]
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(club.run, club.bob, opening)
            await trio.sleep(2 * LONG_S)
            assert not club.bob.is_running
            await club.start(club.ann, autopilot=False)
        assert sum("heard from ann;" in text for text in club.bob.process.warnings) == 1
        await trade(club.bob, 20)


async def test_one_start_without_the_autopilot_overrides_the_wait(tmp_path):
    """A backup is the hardest case, since it stays suspect until its key signs."""
    async with open_club(tmp_path) as club:
        await club.restore_backup(tmp_path / "saved")
        await club.assert_bob_awaits("ann")
        for autopilot in False, True:
            await club.stop(club.bob)
            bob = await club.start(club.bob, autopilot=autopilot)
            await bob.wait_until_caught_up()
        await trade(club.bob, 20)


async def test_moved_folder_awaits_no_past_witness(tmp_path):
    async with open_club(tmp_path) as club:
        await club.stop(club.bob)
        club.bob.folder = shutil.copytree(club.bob.folder, tmp_path / "moved")
        await club.start(club.bob)
        assert "if this is an old backup" in club.bob.process.warnings[0]
        await trade(club.bob, 20)


async def test_removed_witness_is_not_awaited(tmp_path):
    async with open_club(tmp_path) as club:
        await club.bob.process.peer.approve(gb.Remove(club.ann.process.peer.peer_id), wait=True)
        await club.lose_store()
        await trade(club.cat, 20)


async def test_past_witness_is_awaited_under_its_new_key(tmp_path):
    async with open_club(tmp_path) as club:
        change = gb.Replace(club.ann.process.peer.peer_id, gb.Keypair.generate().peer_id)
        await club.bob.process.peer.approve(change, wait=True)
        await club.lose_store()
        await club.assert_bob_awaits("ann")


async def test_all_members_are_awaited_until_the_skipped_handovers_are_known(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery_wait, "MAX_NAMES_IN_NOTICE", 1)
    monkeypatch.setattr(recovery_wait, "RECOVERY_WAIT_US", 5_000_000)  # for the state sync
    async with open_club(tmp_path) as club:
        await club.lose_store(checkpoint=club.cat.process.peer.checkpoint)
        await club.assert_bob_awaits("ann, and 1 more")
        await club.start(club.ann, autopilot=False)
        await trio.sleep(3)
        await club.stop(club.ann)
        assert "heard from dan;" in why_behind(club.bob.process.peer)
        await club.start(club.dan)
        await trade(club.cat, 20)

        checkpoints = club.bob.process.peer.running.checkpoints
        await until(lambda: checkpoints.open_gap is None, "the gap is filled")
        await club.stop(club.dan)
        await club.restore_backup(tmp_path / "saved")
        await club.assert_bob_awaits("ann")


async def test_wait_for_a_running_member_behind_a_router_is_explained_at_both_ends():
    genesis = gb.Genesis(
        "club", [gb.Market("DEMO")], [key(1).peer_id], witnesses=[key(1).peer_id], quorum="majority"
    )
    opening = testing.open_cluster(genesis, 4, witnesses=1, autopilot=True, dialable=[0])
    async with opening as cluster:
        await trio.sleep(25)
        seats = cluster.peers[0].membership.witnesses
        *others, last = sorted([1, 2, 3], key=lambda index: cluster.peers[index].peer_id in seats)
        for index in *others, 0, last:
            await cluster.leave(index)
            await trio.sleep(8)
        for index in range(4):
            await cluster.restart(index, "lost" if index == last else "kept")
        await cluster.peers[0].submit(crossing(10), retry=True)
        await trio.sleep(3 * LONG_S)
        remedy = cluster.peers[0].stall.remedy
        assert remedy.index("router") < remedy.index("`health`") < remedy.index("continue")
        with pytest.raises(gb.UsageError, match=r"a router keeps them.*omit --autopilot"):
            await Session(cluster.peers[last]).answer("health")
