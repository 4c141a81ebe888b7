"""Networks with only one or two publicly reachable peers stay safe under faults, and finalize."""

from collections import Counter

import pytest
from campaigns.simulated.schedules import play_and_check, play_drawn
from hypothesis import strategies as st
from oracles.judge import judge, watch
from support.geneses import with_witness_terms
from support.scenario import GENESIS as USUAL
from support.scenario import limit

from gossipbook import testing
from gossipbook.sim.adversaries import LyingWitness
from gossipbook.sim.strategies import ScheduleRun, fault_schedules

GENESIS = with_witness_terms(USUAL, checkpoint_every=64)
PUBLIC = st.sampled_from([(0,), (4,), (0, 4), (2, 3)])
"""A strategy for the indexes of the publicly reachable peers. There are five peers, and the first
four are witnesses.
"""
KEEPING_VOTES = [kind for kind in testing.FAULT_KINDS if kind not in ("lost_store", "membership")]
"""The fault kinds to combine with a Byzantine witness. Lost stores are excluded, because four
witnesses tolerate a Byzantine witness or a lost store, but not both.
"""


def play_behind_nat(play, schedules, *, count):
    """Run fault schedules in which most peers are behind NAT, and count the faults and tunnels."""
    counts = Counter()

    def play_schedule(schedule, cluster_seed):
        cluster = play(schedule, cluster_seed)
        assert tuple(peer.index for peer in cluster.peers if peer.dialable) == schedule.dialable
        counts.update(type(fault).__name__ for fault in schedule.faults)
        counts["relayed"] += cluster.counters.relayed_bytes > 0

    play_drawn(play_schedule, draws=0, count=count, schedule=PUBLIC.flatmap(schedules))
    return counts


def play_until_final(schedule, cluster_seed, *, has_byzantine_witness=False):
    run = ScheduleRun(schedule, GENESIS, cluster_seed)
    cluster = run.cluster
    watch(cluster)
    cluster.run_for(2)
    if has_byzantine_witness:
        LyingWitness(cluster, cluster_seed % 4, interval_s=0.25).begin()
    run.play()
    cluster.run_for(5)  # a peer that has just restarted signs nothing yet
    author = next(peer for peer in cluster.correct_peers if peer.can_submit)
    author.place(limit("buy", 1), deadline=30)
    cluster.run_until_converged()
    judge(cluster)
    return cluster


def schedules_of(faults):
    return lambda public: testing.schedules(
        GENESIS, peers=5, witnesses=4, faults=faults, dialable=public
    )


def rough_schedules(public):
    return fault_schedules(GENESIS, min_peers=5, min_orders=15, dialable=public)


def play_rough(schedule, cluster_seed):
    return play_and_check(schedule, GENESIS, cluster_seed, witnesses=4).cluster


def play_with_byzantine_witness(schedule, cluster_seed):
    return play_until_final(schedule, cluster_seed, has_byzantine_witness=True)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize(
    "faults",
    [
        testing.FAULT_KINDS,
        pytest.param(["absence", "membership", "lost_store"], marks=pytest.mark.release),
    ],
)
def test_orders_become_final_after_faults_behind_nat(faults):
    counts = play_behind_nat(play_until_final, schedules_of(faults), count=10)
    assert counts["relayed"] >= 5 and counts["Crash"], counts


@pytest.mark.long
def test_byzantine_witness_behind_nat_or_as_relay_preserves_safety_and_liveness():
    counts = play_behind_nat(play_with_byzantine_witness, schedules_of(KEEPING_VOTES), count=6)
    assert counts["relayed"] >= 3, counts


@pytest.mark.long
@pytest.mark.release
def test_adversaries_and_corruption_behind_nat_preserve_invariants():
    counts = play_behind_nat(play_rough, rough_schedules, count=16)
    assert counts["relayed"] >= 5 and counts["Adversary"] + counts["Equivocate"], counts
