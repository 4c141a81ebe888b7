"""Each fault has its effect while it is active, and the cluster converges after it ends."""

import pytest
from support.geneses import with_witness_terms
from support.scenario import GENESIS, cluster_of, limit, trade

import gossipbook as gb
from gossipbook.sim.faults import (
    ADVERSARIES,
    Absence,
    Admission,
    Adversary,
    ClockOffset,
    Corrupt,
    Crash,
    DiskFull,
    Equivocate,
    Join,
    KeyLoss,
    Leave,
    LinkQuality,
    MarketListing,
    Partition,
    Pause,
    Sleep,
    Undialable,
)

SLOW = gb.sim.Link(latency=(0.3, 0.4))
FAULTS = [
    (LinkQuality(SLOW), lambda cluster: cluster.link == SLOW),
    (Partition((2,)), lambda cluster: cluster.is_cut(0, 2) and cluster.is_cut(2, 0)),
    (Partition((2,), one_way=True), lambda cluster: cluster.is_cut(2, 0)),
    (Undialable(2), lambda cluster: not cluster.peers[2].dialable),
    (Crash(2), lambda cluster: not cluster.peers[2].alive),
    (Crash(2, store="lost"), lambda cluster: not cluster.peers[2].alive),
    (Leave(2), lambda cluster: not cluster.peers[2].alive),
    (Sleep(2), lambda cluster: cluster.peers[2]._sleep.since_us is not None),
    (Pause(2), lambda cluster: cluster.peers[2]._sleep.since_us is not None),
    (ClockOffset(2, 30), lambda cluster: cluster.peers[2].clock_offset_us == 30_000_000),
    (DiskFull(2), lambda cluster: cluster.peers[2].store.failing),
]


@pytest.mark.parametrize(("fault", "is_active"), FAULTS, ids=[repr(fault) for fault, _ in FAULTS])
def test_fault_has_an_effect_until_it_ends(fault, is_active):
    cluster = cluster_of(3, seed=1)
    trade(cluster, 6, at=[0, 1, 2])
    assert fault.lasts
    assert not is_active(cluster)
    fault.begin(cluster)
    assert is_active(cluster)
    fault.end(cluster)
    assert not is_active(cluster)
    cluster.run_until_converged(60)


@pytest.mark.parametrize("kind", ADVERSARIES)
def test_stopped_adversary_still_counts_as_byzantine(kind):
    cluster = cluster_of(3, seed=1)
    fault = Adversary(2, kind)
    fault.begin(cluster)
    cluster.run_for(0.5)
    fault.end(cluster)
    acts = cluster.peers[2].cheat.acts
    cluster.run_for(1)
    assert 0 < cluster.peers[2].cheat.acts == acts
    assert not cluster.peers[2].correct


def test_join_equivocation_and_corruption_faults_take_effect_at_once():
    cluster = cluster_of(3, seed=1)
    trade(cluster, 20, at=[0, 1, 2])
    for fault in (Join(), Equivocate(2), Corrupt(0, "ONE")):
        fault.begin(cluster)
    assert len(cluster.peers) == 4
    assert not cluster.peers[2].correct
    assert cluster.peers[0].corrupted


def test_peer_catches_up_by_state_sync_after_long_absence():
    cluster = gb.sim.Cluster(
        with_witness_terms(GENESIS, checkpoint_every=300), peers=3, witnesses=1
    )
    Absence(2).begin(cluster)
    cluster.submit(0, [limit("sell"), limit("buy")])
    Absence(2).end(cluster)
    cluster.run_until_converged()
    assert cluster.peers[2].replica.trade_count() == 1 and cluster.peers[2].trades("ONE") == []


def test_admitted_witness_is_removed_when_the_fault_ends():
    cluster = gb.sim.Cluster(GENESIS, peers=2, witnesses=1)
    fault = Admission(2, witness=True)
    for step, witnesses in ((fault.begin, 2), (fault.end, 1)):
        step(cluster)
        cluster.run_until_converged()
        assert len(cluster.peers[1].membership.witnesses) == witnesses


def test_lost_key_is_replaced_once_enough_witnesses_are_up():
    cluster = gb.sim.Cluster(GENESIS, peers=4, witnesses=4)
    old_id = cluster.peers[3].peer_id
    cluster.crash(2)
    KeyLoss(3).begin(cluster)
    KeyLoss(3).end(cluster)
    cluster.run_for(5)
    assert old_id in cluster.peers[0].membership.witnesses
    cluster.restart(2)
    cluster.run_until_converged()
    assert set(cluster.peers[0].membership.witnesses) == {peer.peer_id for peer in cluster.peers}


def test_listing_adds_its_market():
    cluster = gb.sim.Cluster(GENESIS, peers=2, witnesses=2)
    MarketListing(gb.Market("THREE")).begin(cluster)
    cluster.run_for(5)
    assert {peer.genesis.markets[-1].symbol for peer in cluster.peers} == {"THREE"}
