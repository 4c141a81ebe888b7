"""A volunteer with a lost or restored store awaits whoever may have taken its seat.

The members have real folders, and run in virtual time.
"""

from contextlib import asynccontextmanager

import pytest
import trio
from support.hosted_laptops import Laptops, crossing, final_prices, open_laptops
from support.protocol_driver import key
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.cli.prompt.session import Session
from gossipbook.finality.signing import roll_call
from gossipbook.services.health import why_behind

pytestmark = [virtual_time, pytest.mark.long, pytest.mark.usefixtures("short_recovery_wait")]

LONG_S = 10
"""Much longer than the shortened recovery wait."""


class Club(Laptops):
    """The volunteers Ann and Bob, and the plain member Cat."""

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

    async def assert_bob_awaits(self, names):
        await trio.sleep(LONG_S)
        process = self.bob.process
        (notice,) = [text for text in process.warnings if "until it has heard from" in text]
        assert f"heard from {names};" in notice and "rejoin accept-loss" in notice
        assert why_behind(process.peer) == f"not caught up: {notice}"


@asynccontextmanager
async def open_club(folder):
    """Leave only Cat running, and Bob, to whom Ann has handed over."""
    async with open_laptops(folder, Club) as club:
        club.volunteers = club.ann, club.bob
        await club.found(club.cat, club.bob)
        await club.stop(club.ann)
        assert club.bob.process.is_sole_witness
        await trade(club.cat, 10)
        yield club


async def trade(machine, price):
    with trio.fail_after(LONG_S):
        await machine.process.peer.place(crossing(price))


@pytest.mark.parametrize("store", ["lost", "backup", "outdated copy", "copied folder"])
async def test_forgotten_handover_leaves_one_history_also_after_a_restart(tmp_path, store):
    async with open_club(tmp_path) as club:
        bob, saved = club.bob, tmp_path / "saved"
        if store == "backup":
            bob.back_up(saved)
        elif store == "copied folder":
            await trio.sleep(2)
            club.copy(bob, "saved")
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
    async with open_club(tmp_path) as club:
        await club.stop(club.bob)
        club.bob.delete_store()

        async def join():
            await club.join_without_inviter(club.bob, bootstrap=[club.cat.address], rejoin=True)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(join)
            await trio.sleep(2 * LONG_S)
            assert not club.bob.is_running
            await club.start(club.ann, autopilot=False)
        assert sum("heard from ann;" in text for text in club.bob.process.warnings) == 1
        await trade(club.bob, 20)


async def test_only_an_accepted_loss_overrides_the_wait(tmp_path):
    """A backup is the hardest case, since it stays suspect until its key signs."""
    async with open_club(tmp_path) as club:
        await club.stop(club.bob)
        club.bob.back_up(tmp_path / "saved")
        club.bob.restore_store(tmp_path / "saved")
        await club.start(club.bob, autopilot=False)
        await club.assert_bob_awaits("ann")
        for accept_loss in True, False:
            await club.stop(club.bob)
            bob = await club.start(club.bob, accept_loss=accept_loss)
            await bob.wait_until_caught_up()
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


async def test_long_list_of_names_is_cut(tmp_path, monkeypatch):
    monkeypatch.setattr(roll_call, "MAX_NAMES_IN_NOTICE", 1)
    async with open_club(tmp_path) as club:
        await club.stop(club.cat, club.bob)
        club.bob.folder = club.copy(club.bob, "moved")
        assert "heard from ann, and 1 more;" in why_behind(await club.start(club.bob, rejoin=True))


@pytest.mark.parametrize("accept_loss", [False, True])
async def test_volunteer_of_an_open_network_awaits_only_the_past_witnesses(accept_loss):
    genesis = gb.Genesis("open", [gb.Market("DEMO")], witnesses=[key(1).peer_id], quorum="majority")
    async with testing.open_cluster(genesis, 2, witnesses=1, autopilot=True) as cluster:
        await cluster.peers[1].place(crossing(10))
        await trio.sleep(LONG_S)
        await cluster.leave(0)
        guest = await cluster.join()
        await trio.sleep(LONG_S)
        await cluster.crash(1)
        await cluster.restart(1, "lost", accept_loss=accept_loss)
        await trio.sleep(3 * LONG_S)
        awaited = cluster.peers[1].running.finality.recovery_wait.roll_call.missing
        assert awaited == (set() if accept_loss else {cluster.peers[0].peer_id}), guest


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
        with pytest.raises(gb.UsageError, match=r"a router keeps them.*rejoin accept-loss"):
            await Session(cluster.peers[last]).answer("health")
