"""A corrupted peer is excused only until it has been repaired."""

import pytest
from oracles.final_histories import FinalReads, find_anomalies
from oracles.repairs import is_intact
from support.scenario import cluster_of, trade

pytestmark = pytest.mark.long


def corrupted_cluster(what):
    cluster = cluster_of(3, seed=4, witnesses=1)
    trade(cluster, 30, at=[0, 1, 2])
    cluster.run_until_converged(10)
    assert cluster.corrupt(1, "ONE", what)
    return cluster


@pytest.mark.parametrize("what", ["book", "trades"])
def test_corrupted_peer_is_intact_after_its_repair(what):
    cluster = corrupted_cluster(what)
    assert [is_intact(peer) for peer in cluster.peers] == [True, False, True]
    cluster.run_for(30)
    assert is_intact(cluster.peers[1])


def test_final_trades_are_read_again_after_the_repair():
    cluster, reads = corrupted_cluster("trades"), FinalReads(seed=0, every_s=0.5)
    cluster.on_step(reads)
    cluster.run_for(30)
    for index in (0, 2):
        cluster.crash(index)
    count = len(reads.lines)
    cluster.run_for(5)
    assert len(reads.lines) > count
    assert not find_anomalies(reads.lines)
