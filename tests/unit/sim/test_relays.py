"""Peers behind NAT in the simulator: dials, tunnels and their two hops."""

import pytest
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.finality.messages import encode_message
from gossipbook.finality.overlay.junction import BURST_US, WAIT_US
from gossipbook.gossip.overlay.pings import Pong
from gossipbook.peer import dialer
from gossipbook.replica.member_changes import Remove
from gossipbook.sim import network

HOP = gb.Link(latency=(0.025, 0.025))


def nat_cluster(peers=3, witnesses=2, dialable=(2,), link=HOP, **options):
    """Return a cluster; by default, witnesses 0 and 1 are behind NAT, and peer 2 is their relay."""
    cluster = gb.sim.Cluster(
        GENESIS, peers=peers, witnesses=witnesses, dialable=dialable, link=link, **options
    )
    cluster.run_for(4)
    return cluster


def routes(cluster, index):
    """Return, for each peer linked to this one, the index of their relay, or None if the link is
    direct.
    """
    indices = {peer.peer_id: peer.index for peer in cluster.peers}
    return {indices[link.peer_id]: indices.get(link.via) for link in cluster.peers[index].links()}


def hops_of_probes(cluster, count=1):
    """Send no-op frames from peer 0 to peer 1, and return the messages that carry them."""
    probe, seen = encode_message(Pong(1, 2)), []
    cluster.on_message(lambda message: message.data == probe and seen.append(message))
    (link,) = [link for link, other in cluster.links_of(0) if other == 1]
    for _ in range(count):
        cluster.send_raw(0, link, probe)
    cluster.run_for(2)
    return seen


def test_simulated_dial_timings_match_real_peers():
    assert network.DIAL_TIMEOUTS == dialer.DIAL_TIMEOUTS
    assert network.SLOW_DIAL_US / 1e6 == dialer.SLOW_DIAL_S


def test_peers_behind_nat_link_only_to_public_ones():
    cluster = nat_cluster(witnesses=0)
    cluster.join()
    cluster.run_for(4)
    assert [routes(cluster, index) for index in (0, 1, 3)] == [{2: None}] * 3


def test_witnesses_behind_nat_finalize_seals_through_a_relay():
    cluster = nat_cluster()
    cluster.peers[0].place(limit("buy", 1))
    assert routes(cluster, 0) == {1: 2, 2: None}
    statistics = cluster.peers[2].statistics()
    assert statistics.relayed_tunnels == 1
    assert statistics.relayed_bytes == cluster.counters.relayed_bytes > 0


def test_tunnel_has_the_latency_and_bandwidth_of_each_hop():
    cluster = nat_cluster()
    slow = gb.Link(latency=(0.1, 0.1), bandwidth=1_000)
    cluster.set_link(lambda sender, receiver: slow if (sender, receiver) == (2, 1) else HOP)
    first, second = hops_of_probes(cluster)
    assert (first.sender, first.receiver, second.sender, second.receiver) == (0, 2, 2, 1)
    assert second.sent_s == pytest.approx(first.sent_s + 0.025)
    assert second.arrives_s[0] == pytest.approx(second.sent_s + 0.1 + second.size_bytes / 1_000)


def test_frame_lost_on_the_first_hop_is_not_relayed():
    cluster = nat_cluster()
    cluster.set_link(lambda sender, _: gb.Link(loss=1) if sender == 0 else HOP)
    assert [message.lost for message in hops_of_probes(cluster)] == [True]


@pytest.mark.parametrize("limit_name", ["tunnel_bytes_per_s", "relay_bytes_per_s"])
def test_relay_enforces_its_rate_limit(limit_name):
    cluster = nat_cluster(config=gb.GossipConfig(**{limit_name: 2_000}))
    relayed = [message for message in hops_of_probes(cluster, 500) if message.sender == 2]
    least_s = sum(message.size_bytes for message in relayed[:-1]) / 2_000 - BURST_US / 1e6
    assert relayed[-1].sent_s - relayed[0].sent_s + 1e-6 >= least_s > 0.5


@pytest.mark.parametrize(("limit_count", "tunnels"), [(0, 0), (2, 2), (3, 3)])
def test_relay_carries_no_more_tunnels_than_its_limit(limit_count, tunnels):
    cluster = nat_cluster(4, 3, [3], config=gb.GossipConfig(relay_tunnels=limit_count))
    assert cluster.peers[3].statistics().relayed_tunnels == tunnels


@pytest.mark.parametrize("fault", ["crash", "leave", "partition"])
def test_tunnel_moves_to_another_relay_when_its_relay_fails(fault):
    cluster = nat_cluster(4, dialable=[2, 3])
    relay = routes(cluster, 0)[1]
    getattr(cluster, fault)([relay] if fault == "partition" else relay)
    cluster.run_for(1 if fault == "leave" else 15)
    assert routes(cluster, 0) == {1: 5 - relay, 5 - relay: None}


def test_tunnel_crosses_a_partition_through_a_relay_that_reaches_both_sides():
    cluster = nat_cluster(dialable=None)
    cluster.partition({0, 2}, {1, 2})
    cluster.peers[0].place(limit("buy", 1))
    assert routes(cluster, 0)[1] == 2


def test_tunnel_closes_when_one_endpoint_is_no_longer_a_witness():
    cluster = nat_cluster(5, 4, [4])
    assert cluster.peers[4].statistics().relayed_tunnels == 6
    cluster.propose(Remove(cluster.peers[3].peer_id))
    cluster.run_for(5)
    assert cluster.peers[4].statistics().relayed_tunnels == 3


def test_relay_closes_an_idle_tunnel():
    cluster = nat_cluster()
    cluster.crash(0)
    cluster.crash(1)
    cluster.run_for(WAIT_US / 1e6 + 1)
    assert cluster.peers[2].statistics().relayed_tunnels == 0


def test_direct_link_replaces_the_tunnel_when_a_witness_becomes_dialable():
    cluster = nat_cluster()
    cluster.set_dialable(1, True)
    cluster.run_for(10)
    assert routes(cluster, 0) == {1: None, 2: None}
    assert cluster.peers[2].statistics().relayed_tunnels == 0


def test_dial_that_outlasts_its_timeout_still_forms_a_link():
    cluster = gb.sim.Cluster(GENESIS, peers=2, link=gb.Link(latency=(2.5, 2.5)))
    cluster.run_for(7.4)
    assert routes(cluster, 1) == {}
    cluster.run_for(0.2)
    assert routes(cluster, 1) == {0: None}


def test_transcript_reproduces_a_run_behind_nat():
    cluster = nat_cluster()
    cluster.set_dialable(0, True)
    cluster.run_for(3)
    names = {}
    exec(cluster.transcript(), names)
    assert names["cluster"].trace_hash == cluster.trace_hash


@pytest.mark.parametrize("dialable", [[], [3], 0, ["0"], False])
def test_invalid_dialable_argument_is_rejected(dialable):
    with pytest.raises(gb.UsageError, match="one or more of the peers 0 to 2"):
        nat_cluster(dialable=dialable)
