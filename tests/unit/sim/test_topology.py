"""``Cluster(topology=...)``: the given links, and no others."""

from itertools import combinations, pairwise
from typing import Any

import pytest
from support.scenario import GENESIS, limit

import gossipbook as gb

RING = [(0, 1), (1, 2), (2, 3), (3, 4), (0, 4)]


def links(cluster: gb.sim.Cluster) -> set[tuple[int, int]]:
    """Return the pairs that both ends regard as linked."""
    return {
        (peer.index, other.index)
        for peer, other in combinations(cluster.correct_peers, 2)
        if peer.running.link_to(other.peer_id) and other.running.link_to(peer.peer_id)
    }


@pytest.mark.long
def test_links_return_after_faults_and_no_others_appear() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, topology=RING)
    used: set[tuple[int, ...]] = set()
    cluster.on_message(lambda sent: used.add(tuple(sorted((sent.sender, sent.receiver)))))
    cluster.run_for(1)
    assert links(cluster) == set(RING)
    cluster.crash(1)
    cluster.partition({3})
    cluster.run_for(8)
    assert links(cluster) == {(0, 4)}
    cluster.restart(1, "lost")
    cluster.heal()
    cluster.run_for(10)
    assert links(cluster) == used == set(RING)


@pytest.mark.parametrize("dialable", [[0], range(1, 8)], ids=["inbound", "outbound"])
def test_hub_keeps_more_links_than_its_configuration_allows(dialable: Any) -> None:
    star = [(0, leaf) for leaf in range(1, 8)]
    config = gb.GossipConfig(link_target=2, link_limit=2, crowd_limit=2, renew_us=100_000)
    cluster = gb.sim.Cluster(GENESIS, peers=8, topology=star, config=config, dialable=dialable)
    cluster.crash(7)  # a peer with fewer links than addresses would replace its links
    kinds: set[str] = set()
    cluster.on_message(lambda sent: kinds.add(sent.kind))
    cluster.run_for(2)
    assert links(cluster) == set(star[:-1])
    assert not any(isinstance(event, gb.PeerDown) for event in cluster.peers[0].events)
    assert "Peers" not in kinds


def test_entry_is_pushed_along_a_line_without_being_fetched() -> None:
    link = gb.Link(latency=(0.1, 0.1))
    line = pairwise(range(5))
    cluster = gb.sim.Cluster(GENESIS, peers=5, topology=line, link=link, track_arrivals=True)
    cluster.run_for(2)
    receipt = cluster.submit(0, limit())
    cluster.run_until_converged(5)
    arrivals = cluster.arrivals(receipt)
    assert [arrival.hops for arrival in arrivals] == [0, 1, 2, 3, 4]
    assert arrivals[-1].at_s - arrivals[0].at_s == pytest.approx(0.4, abs=0.02)


def test_disconnected_graph_is_named_as_the_cause_of_divergence() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, topology=[(0, 2), (2, 1)])
    cluster.submit(3, limit())
    with pytest.raises(gb.NotConverged, match=r"does not connect \[0, 1, 2\] with \[3\]"):
        cluster.run_until_converged(1)


def test_link_needs_one_dialable_end() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, topology=RING, dialable=[0, 2])
    cluster.run_for(1)
    assert links(cluster) == set(RING) - {(3, 4)}


def test_witnesses_reach_finality_without_further_links() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, witnesses=4, topology=RING)
    cluster.run_for(5)  # time to seek each other, and to open tunnels
    cluster.peers[4].place(limit(), deadline=5)
    assert links(cluster) == set(RING)


def test_transcript_reproduces_a_topology_given_as_an_iterator() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, topology=iter([(1, 0), [0, 1], (3, 1), (2, 3)]))
    cluster.submit(0, limit())
    cluster.run_until_converged(5)
    assert "topology=[(0, 1), (1, 3), (2, 3)]" in cluster.transcript()
    again: dict[str, gb.sim.Cluster] = {}
    exec(cluster.transcript(), again)
    assert again["cluster"].trace_hash == cluster.trace_hash


def test_join_is_refused() -> None:
    with pytest.raises(gb.UsageError, match="the topology is fixed"):
        gb.sim.Cluster(GENESIS, peers=5, topology=RING).join()


@pytest.mark.parametrize(
    "pair", [(1, 1), (0, 3), (-1, 0), (0,), (0, 1, 1), (0, 1.0), (0, True), "01", 1]
)
def test_invalid_pair_is_refused(pair: Any) -> None:
    with pytest.raises(gb.UsageError, match="give two different peers from 0 to 2"):
        gb.sim.Cluster(GENESIS, peers=3, topology=[pair])


def test_topology_must_be_iterable() -> None:
    with pytest.raises(gb.UsageError, match="topology=3; give pairs"):
        gb.sim.Cluster(GENESIS, topology=3)  # type: ignore[arg-type]
