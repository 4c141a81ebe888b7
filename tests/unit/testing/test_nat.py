"""Peers that cannot be dialled, in ``open_cluster`` and in schedules."""

import pytest
import trio
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.strategies import run_schedule
from gossipbook.testing import Begin, Crash, End, Join, RunFor, Undialable


def schedule_of(*steps, dialable=None):
    return testing.Schedule(3, gb.Link(), (0, 0), (0, 0), steps, witnesses=2, dialable=dialable)


def on_real_peers(schedule):
    relayed = []

    def check(peers):
        relayed.extend(peer.statistics().relayed_bytes > 0 for peer in peers)

    testing.run_programs(schedule, GENESIS, {}, check=check)
    return relayed


def in_the_simulator(schedule):
    return [peer.statistics().relayed_bytes > 0 for peer in run_schedule(schedule, GENESIS).peers]


@pytest.mark.long
@pytest.mark.trio
async def test_cluster_works_with_only_one_dialable_peer(autojump_clock):
    async with testing.open_cluster(GENESIS, 3, witnesses=2, dialable=[2]) as cluster:
        await cluster.peers[0].place(limit("buy", 1))
        newcomer = await cluster.join()
        await trio.sleep(5)
        assert [*cluster.peers[newcomer].peers()] == [cluster.peers[2].peer_id]


@pytest.mark.parametrize("play", [on_real_peers, in_the_simulator])
def test_undialable_witnesses_need_a_relay_after_a_restart(play):
    closed = RunFor(1000), Begin(Undialable(0)), Begin(Undialable(1))
    assert play(schedule_of(*closed, Begin(Crash(0)), End(2), RunFor(15_000))) == [0, 0, 1]


def test_configured_nat_setting_is_restored_after_an_undialable_fault():
    schedule = schedule_of(Begin(Undialable(0)), Begin(Undialable(2)), Begin(Join()), dialable=(2,))
    cluster = run_schedule(schedule, GENESIS)
    assert [peer.dialable for peer in cluster.peers] == [False, False, True, False]


def test_schedule_repr_preserves_dialable_peers():
    schedule = schedule_of(Begin(Undialable(2)), dialable=(2,))
    assert eval(repr(schedule), {**vars(testing), "Link": gb.Link}) == schedule


@pytest.mark.trio
async def test_sole_dialable_peer_cannot_sign_right_after_losing_its_store(autojump_clock):
    async with testing.open_cluster(GENESIS, 2, dialable=[0]) as cluster:
        await cluster.crash(0)
        assert not (await cluster.restart(0, "lost")).can_submit


def test_sole_dialable_simulated_peer_cannot_sign_right_after_losing_its_store():
    cluster = gb.sim.Cluster(GENESIS, peers=2, dialable=[0])
    cluster.crash(0)
    cluster.restart(0, "lost")
    assert not cluster.peers[0].can_submit
