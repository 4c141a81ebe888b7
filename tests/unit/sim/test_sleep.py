"""A sleeping peer's monotonic clock stands, its wall clock runs on, and its links fall silent."""

import pytest
from support.scenario import GENESIS, cluster_of, limit

import gossipbook as gb
from gossipbook.sim.adversaries import Garbage


def slept(cluster, index, seconds):
    cluster.sleep(index)
    cluster.run_for(seconds)
    cluster.wake(index)


def test_only_the_wall_clock_runs_during_a_sleep():
    cluster = cluster_of(1)
    peer = cluster.peers[0]
    before, steps = peer.now(cluster.now_us), cluster.counters.steps
    slept(cluster, 0, 8 * 3600)
    assert peer.now(cluster.now_us) == (before.monotonic_us, before.wall_us + 8 * 3600 * 10**6)
    assert cluster.counters.steps - steps < 10


def test_timer_is_postponed_by_the_sleep():
    cluster = cluster_of(1)
    peer = cluster.peers[0]
    due_us = peer.timer_us
    slept(cluster, 0, 10)
    assert peer.timer_us == due_us + 10_000_000
    cluster.run_for(5)
    assert peer.timer_us > cluster.now_us


def test_both_clocks_run_during_a_pause_and_the_timer_is_late():
    cluster = cluster_of(1)
    peer = cluster.peers[0]
    before = peer.now(cluster.now_us)
    cluster.sleep(0, stops_clock=False)
    cluster.run_for(10)
    cluster.wake(0)
    assert peer.now(cluster.now_us) == (before.monotonic_us + 10**7, before.wall_us + 10**7)
    assert peer.timer_us == cluster.now_us
    assert "cluster.sleep(0, stops_clock=False)" in cluster.transcript()


@pytest.mark.parametrize(("stops_clock", "count"), [(True, 0), (False, 1)])
def test_only_a_paused_peer_reads_the_frames_of_a_closed_link(stops_clock, count):
    cluster = cluster_of(2)
    cluster.sleep(1, stops_clock=stops_clock)
    cluster.submit(0, limit())
    cluster.run_for(20)
    cluster.wake(1)
    cluster.run_for(0)
    assert len(cluster.peers[1].commands("ONE")) == count


def test_frames_arrive_late_after_a_short_sleep():
    cluster = cluster_of(2)
    links, senders = cluster.links_of(1), set()
    cluster.sleep(1)
    cluster.on_message(lambda message: senders.add(message.sender))
    cluster.submit(0, limit())
    cluster.run_for(0.5)
    assert senders == {0}
    assert not cluster.peers[1].commands("ONE")
    cluster.wake(1)
    cluster.run_for(0)
    assert len(cluster.peers[1].commands("ONE")) == 1
    assert cluster.links_of(1) == links


def test_sleeper_learns_of_a_timed_out_link_only_after_it_sends():
    cluster = cluster_of(2)
    (link,) = cluster.peers[1].connections
    slept(cluster, 1, 60)
    assert not cluster.peers[0].peers()
    cluster.run_for(0)
    assert link in cluster.peers[1].connections
    cluster.run_for(1.5)  # its next ping is answered with a reset, long before its own timeout
    assert link not in cluster.peers[1].connections
    cluster.run_until_converged()


def test_write_in_progress_completes_after_waking():
    cluster = cluster_of(2)
    pending = cluster.submit_nowait(1, limit())
    slept(cluster, 1, 30)
    assert not pending.done
    cluster.run_for(0)
    assert pending.receipts


def test_sleeping_peer_cannot_submit():
    cluster = cluster_of(2)
    cluster.sleep(1)
    with pytest.raises(gb.UsageError, match=r"asleep; wake\(1\)"):
        cluster.submit(1, limit())


@pytest.mark.parametrize("stop", ["crash", "leave"])
def test_peer_that_stops_in_its_sleep_restarts_awake(stop):
    cluster = cluster_of(2)
    cluster.sleep(1)
    cluster.run_for(10)
    getattr(cluster, stop)(1)
    cluster.restart(1)
    cluster.run_for(2)
    cluster.submit(1, limit())
    cluster.run_until_converged()


def test_adversary_pauses_while_its_peer_sleeps():
    cluster = cluster_of(3)
    adversary = Garbage(cluster, 2)
    adversary.begin()
    slept(cluster, 2, 1)
    assert adversary.acts == 1
    cluster.run_for(0.1)
    assert adversary.acts > 1


def test_sleeping_relay_carries_no_tunnel():
    cluster = gb.sim.Cluster(GENESIS, peers=3, witnesses=3, dialable=[0])
    cluster.run_for(5)
    assert len(cluster.peers[1].peers()) == 2
    slept(cluster, 0, 20)
    assert not cluster.peers[1].peers()
    cluster.run_for(20)
    assert len(cluster.peers[1].peers()) == 2
