"""Idle peers send little, and still notice dead links, corruption, lost pushes and wrong clocks."""

from collections import defaultdict
from itertools import pairwise

import pytest
from support.repetition import repeated

import gossipbook as gb
from gossipbook.gossip.overlay.flow_control import is_congested
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.replica.divergence.cuts import Cuts

pytestmark = pytest.mark.long

GENESIS = gb.Genesis("idle", markets=[gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=9, quantity=1)
LINK = gb.Link(latency=(0.01, 0.01))
SEEDS = repeated(range(1, 7), in_ci=1)


def idle_star(*, peers=3, witnesses=1, seed=1, link=LINK):
    """Return an idle network in which only peer 0 can be dialled."""
    cluster = gb.sim.Cluster(
        GENESIS, peers=peers, witnesses=witnesses, seed=seed, link=link, dialable=[0]
    )
    cluster.run_for(3)
    cluster.submit(1, ORDER)
    cluster.run_for(30)
    assert all(link.has(StatusFlag.IDLE) for peer in cluster.peers for link in peer.running.links)
    return cluster


def link_of(cluster, index, other):
    return cluster.peers[index].running.link_to(cluster.peers[other].peer_id)


def messages_in(cluster, seconds):
    messages = []
    cluster.on_message(messages.append)
    cluster.run_for(seconds)
    return list(messages)


def count(messages, kind, sender, receiver):
    return [(sent.kind, sent.sender, sent.receiver) for sent in messages].count(
        (kind, sender, receiver)
    )


def seconds_until(cluster, condition):
    began_s = cluster.now
    while not condition():
        assert cluster.now < began_s + 60
        cluster.run_for(0.05)
    return cluster.now - began_s


def await_pong(cluster, index, other):
    """Run until a rest begins, which is the worst time for a fault."""
    trips, now_us = link_of(cluster, index, other).trips, cluster.now_us
    seconds_until(cluster, lambda: trips.answered_sent_us > now_us)


def links_lost(cluster):
    return sum(peer.running.statistics.links_lost for peer in cluster.peers)


@pytest.mark.parametrize(("witnesses", "hops"), [(0, 4), (1, 4), (5, 4 + 2 * 6)])
def test_idle_links_carry_few_frames_but_never_fall_silent(witnesses, hops):
    cluster = idle_star(peers=5, witnesses=witnesses)
    lost, messages, times_s = links_lost(cluster), messages_in(cluster, 100), defaultdict(list)
    awake_per_s = 4 * hops + 5  # two pings and two pongs per hop, and a comparison per peer
    assert len(messages) / 100 < 0.15 * awake_per_s
    for message in messages:
        times_s[message.sender, message.receiver].append(message.sent_s)
    assert max(b - a for sent_s in times_s.values() for a, b in pairwise(sent_s)) < 10.5
    assert links_lost(cluster) == lost


@pytest.mark.parametrize(("witnesses", "fewest", "most"), [(0, 0, 2), (1, 4, 7)])
def test_only_witnesses_keep_measuring_clocks_after_a_start(witnesses, fewest, most):
    """A link that is measured has a ping each 0.75 to 1.25 s, and any other about each 3 s."""
    cluster = gb.sim.Cluster(GENESIS, peers=3, witnesses=witnesses, seed=1, link=LINK)
    cluster.run_for(5)
    assert fewest <= count(messages_in(cluster, 5), "Pong", 1, 2) <= most


def test_resting_link_is_neither_stale_nor_congested():
    cluster = idle_star()
    link, peer = link_of(cluster, 0, 1), cluster.peers[0].running
    for _ in range(200):
        cluster.run_for(0.1)
        assert link.is_responsive
        assert not is_congested(link, peer.now_us)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    ("latency_s", "has_load", "within_s"),
    repeated([(0.01, False, 15), (0.01, True, 5), (0.45, False, 15), (0.45, True, 7)], in_ci=2),
)
def test_dead_link_is_closed_in_time_after_a_long_rest(seed, latency_s, has_load, within_s):
    cluster = idle_star(peers=2, seed=seed, link=gb.Link(latency=(latency_s, latency_s)))
    cluster.run_for(1_000)
    await_pong(cluster, 0, 1)
    cluster.partition([1])
    if has_load:
        cluster.submit_nowait(0, ORDER)
    assert seconds_until(cluster, lambda: link_of(cluster, 0, 1) is None) < within_s


def test_resting_links_survive_loss():
    cluster = idle_star(peers=5)
    cluster.set_link(gb.Link(latency=(0.01, 0.01), loss=0.2))
    cluster.run_for(300)
    assert links_lost(cluster) == 0


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("witnesses", [0, 1])
def test_corruption_is_repaired_as_soon_as_when_awake(seed, witnesses, monkeypatch):
    def repair_s(cluster):
        cluster.corrupt(1, "TEA")
        statistics = cluster.peers[1].running.statistics
        return seconds_until(cluster, lambda: "healed" in statistics.divergences)

    idle_s = repair_s(idle_star(witnesses=witnesses, seed=seed))
    awake = idle_star(witnesses=witnesses, seed=seed)
    monkeypatch.setattr("gossipbook.gossip.overlay.idling.REST_US", 0)
    awake.run_for(10)
    assert idle_s <= repair_s(awake) + 1.25  # the phase of the ping rounds differs


def test_idle_peer_scrubs_its_books_once_for_every_second(monkeypatch):
    cluster, scrubbed = idle_star(), []
    monkeypatch.setattr(Cuts, "_scrub", lambda cuts: scrubbed.append(cuts))
    cluster.run_for(200)
    assert abs(len(scrubbed) / len(cluster.peers) - 200) <= 2


def test_peer_that_never_rests_affects_only_its_own_link():
    cluster = idle_star()
    cluster.peers[1].running._peering.pings._wants_samples = lambda link: True
    messages = messages_in(cluster, 100)
    assert count(messages, "Ping", 0, 1) > 90 and count(messages, "Compare", 0, 1) > 35
    assert count(messages, "Ping", 0, 2) <= 11 and 7 <= count(messages, "Compare", 0, 2) <= 11


def test_download_is_accompanied_by_pings():
    cluster = idle_star()
    await_pong(cluster, 1, 0)
    link_of(cluster, 1, 0).expect_frame(32_768, cluster.peers[1].running.now_us)
    assert count(messages_in(cluster, 1.25), "Ping", 1, 0)


def test_changed_flag_is_announced_in_the_next_ping_round():
    cluster = idle_star()
    await_pong(cluster, 1, 0)
    cluster.peers[1].running._peering.pings.announce(StatusFlag.RELAY, False, at_once=False)
    assert 0 < seconds_until(cluster, lambda: not link_of(cluster, 0, 1).has(StatusFlag.RELAY)) < 2


@pytest.mark.parametrize("seed", SEEDS)
def test_idle_peers_soon_fetch_an_entry_whose_push_was_lost(seed):
    cluster = idle_star(peers=8, witnesses=0, seed=seed)
    cluster.set_link(gb.Link(latency=(0.01, 0.01), loss=0.999))
    cluster.submit(0, ORDER)
    cluster.run_for(0.5)
    cluster.set_link(LINK)
    cluster.run_for(3)
    assert {peer.replica.entry_count for peer in cluster.peers} == {2}


@pytest.mark.parametrize("step_s", [1, 30])
@pytest.mark.parametrize("is_accepted", [False, True])
def test_both_ends_of_resting_link_soon_measure_a_clock_change(step_s, is_accepted):
    cluster = idle_star()
    await_pong(cluster, 1, 0)
    if is_accepted:
        cluster.set_clock_offset(1, step_s)
    else:
        cluster.peers[1].clock_offset_us += step_s * 1_000_000
    messages = messages_in(cluster, 2.6)
    assert count(messages, "Ping", 1, 0) >= 2
    assert link_of(cluster, 0, 1).clock.offset_us == pytest.approx(step_s * 1e6, abs=20_000)


def test_follower_soon_learns_that_its_neighbours_correction_has_moved():
    cluster = idle_star(peers=6)
    await_pong(cluster, 5, 0)
    for index in range(1, 5):
        cluster.set_clock_offset(index, 1)
    cluster.run_for(4)
    assert link_of(cluster, 5, 0).clock.offset_us == pytest.approx(1e6, abs=20_000)


@pytest.mark.parametrize("seed", SEEDS)
def test_order_is_soon_final_after_the_only_server_has_lost_power(seed):
    cluster = idle_star(seed=seed)
    await_pong(cluster, 1, 0)
    cluster.crash(0)
    cluster.restart(0)
    cluster.run_for(5)
    replica = cluster.peers[1].replica
    number = replica.sealed.number
    cluster.submit_nowait(1, ORDER)
    assert seconds_until(cluster, lambda: replica.sealed.number > number) < 2


@pytest.mark.parametrize("seed", SEEDS)
def test_restarted_witness_soon_replaces_its_resting_tunnels(seed):
    cluster = idle_star(peers=4, witnesses=4, seed=seed)
    await_pong(cluster, 1, 3)
    cluster.crash(3)
    cluster.restart(3)
    assert seconds_until(cluster, lambda: len(cluster.peers[3].running.links) == 3) < 5


@pytest.mark.long
def test_link_whose_round_trip_has_risen_above_a_second_becomes_idle_again():
    def frames_per_minute(latency_s):
        genesis, sent = gb.Genesis("far", [gb.Market("TEA")]), []
        cluster = gb.sim.Cluster(genesis, peers=2, link=gb.Link((0.02, 0.02)))
        cluster.run_for(10)
        cluster.set_link(gb.Link((latency_s, latency_s)))
        cluster.run_for(120)
        cluster.on_message(sent.append)
        cluster.run_for(60)
        return len(sent)

    assert frames_per_minute(0.55) < 1.5 * frames_per_minute(0.45)


def test_spike_between_idle_witnesses_does_not_lengthen_their_later_timeouts():
    cluster = gb.sim.Cluster(GENESIS, peers=4, witnesses=4, link=LINK)
    cluster.run_for(25)
    cluster.set_link(gb.Link((0.6, 0.6)))
    cluster.run_for(12)
    cluster.set_link(LINK)
    cluster.run_for(10)
    links = [link for peer in cluster.peers for link in peer.running.links]
    assert max(link.round_trip_us for link in links) < 100_000
