"""Consensus timeouts adapt to the round-trip times of the fastest witnesses that form a quorum."""

import pytest
from support.homes import group_of
from support.repetition import soak_except
from support.scenario import cluster_of, limit
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.consensus.timeouts import seal_timeouts
from gossipbook.sim import SentMessage

CONFIG = gb.GossipConfig()
DEFAULTS = seal_timeouts(CONFIG, (), 0)


def test_fast_links_keep_the_configured_timeouts():
    assert seal_timeouts(CONFIG, [50_000] * 3, 2) == DEFAULTS
    assert (DEFAULTS.view_us, DEFAULTS.max_age_ms) == (CONFIG.seal_patience_us, 1_000)


def test_slow_witness_outside_nearest_quorum_does_not_extend_timeouts():
    assert seal_timeouts(CONFIG, [9_000_000, 50_000, 50_000], 2) == DEFAULTS


def test_slow_witness_needed_for_quorum_extends_timeouts_up_to_limit():
    assert seal_timeouts(CONFIG, [2_000_000, 50_000, 3_000_000], 2).view_us == 6_000_000
    assert seal_timeouts(CONFIG, [3_600_000_000], 1).max_age_ms == 30_000


@pytest.mark.long
@virtual_time
@pytest.mark.parametrize("round_trip_s", soak_except([0.3, 1.1, 2.2, 4], 1.1, 4))
async def test_witnesses_with_high_latency_connect_and_finalize_seals(round_trip_s):
    async with group_of(["a", "b"], latency_s=round_trip_s / 2) as group:
        await group.start("a", alone=True)
        await group.start("b", "a")
        await group.until_meshed(["a", "b"])
        await group["a"].wait_until_caught_up()
        await group.final_after("a")
        assert await group.final_after("a") <= 2 * round_trip_s + 0.06
        assert group["a"].links()[0].round_trip_s == pytest.approx(round_trip_s, rel=0.05)


@pytest.mark.long
@virtual_time
async def test_witnesses_with_high_latency_finalize_seals_through_a_tunnel():
    async with group_of(["server", "home1", "home2"], latency_s=0.55) as group:
        await group.start("server", alone=True)
        await group.start("home1", "server")
        await group.start("home2", "server")
        await group.until_meshed(["home1", "home2"], within_s=30)
        await group.final_after("home1")
        assert await group.final_after("home1") <= 2 * 2.2 + 0.06


@pytest.mark.long
def test_distant_witness_completes_quorum_if_a_near_one_withholds_votes():
    cluster = cluster_of(4, witnesses=4)
    near, far = gb.Link(latency=(0.01, 0.01)), gb.Link(latency=(1.5, 1.5))
    cluster.set_link(lambda sender, receiver: far if 3 in (sender, receiver) else near)
    cluster.run_for(30)
    transmit = cluster._transmit

    def without_votes(peer, send):
        if peer.index != 2 or SentMessage(0, 0, 0, (), send.data).kind != "Votes":
            transmit(peer, send)

    cluster._transmit = without_votes
    for _ in range(3):
        cluster.submit(0, limit("buy", 1))
        cluster.run_for(60)
        assert cluster.peers[0].finality.complete


def test_view_timeout_shrinks_when_the_links_recover():
    cluster = cluster_of(4, witnesses=4)
    cluster.set_link(gb.Link(latency=(2, 2)))
    cluster.run_for(30)
    voting = cluster.peers[0].running.finality.consensus.voting
    leader = next(peer for peer in cluster.peers if peer.peer_id == voting.leader(0))
    cluster.crash(leader.index)
    author = next(peer for peer in cluster.peers if peer is not leader)
    cluster.submit(author.index, limit("buy", 1))
    cluster.run_for(0.2)
    cluster.set_link(gb.Link(latency=(0.01, 0.01)))
    cluster.run_for(7)
    assert author.finality.complete, "the first view began with a timeout of 12 s"


@pytest.mark.long
def test_new_links_do_not_shorten_the_view_timeout_before_they_are_measured():
    cluster = cluster_of(4, witnesses=4)
    cluster.set_link(gb.Link(latency=(1.1, 1.1)))
    cluster.run_for(20)
    cluster.partition({0, 1})
    cluster.submit(0, limit("buy", 1))
    cluster.run_for(30)
    cluster.heal()
    for _ in range(150):
        cluster.run_for(0.1)
        assert cluster.peers[0].running.finality.consensus.timeouts.view_us >= 3 * 2_200_000
    assert len(cluster.peers[0].peers()) == 3
