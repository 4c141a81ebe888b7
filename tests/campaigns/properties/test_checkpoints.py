"""Peers reach the same state whether they pruned their history, synced a checkpoint, or kept all.

Checkpoints are taken every few commands. Peers prune, restart, lose their stores and join late; the
reference model replays every entry from the beginning.
"""

from collections import Counter
from dataclasses import replace

import pytest
from campaigns.simulated.schedules import count_fault_effects, play_and_check, play_drawn
from oracles.judge import judge
from support.geneses import with_witness_terms
from support.repetition import repeated
from support.scenario import trade

import gossipbook as gb
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.genesis import Genesis
from gossipbook.sim import Cluster
from gossipbook.sim.checkers import SealsAgree
from gossipbook.sim.strategies import RunFor, Schedule, make_genesis

GENESIS = with_witness_terms(Genesis("checkpoints", make_genesis(2).markets), checkpoint_every=6)
CLUB = with_witness_terms(
    Genesis("club", [gb.Market("ONE"), gb.Market("TWO")]), checkpoint_every=25
)
SCHEDULES_IN_CI = 3
SCHEDULES_PER_SHARD = 8
SHARDS = [(shard, SCHEDULES_PER_SHARD) for shard in range(5)]


@pytest.mark.long
@pytest.mark.parametrize(("shard", "count"), repeated([(0, SCHEDULES_IN_CI), *SHARDS], in_ci=1))
def test_peers_converge_under_faults_regardless_of_pruning(shard: int, count: int) -> None:
    effects: Counter[str] = Counter()

    def play(schedule: Schedule, cluster_seed: int) -> None:
        run = play_and_check(with_pauses(schedule), GENESIS, cluster_seed, witnesses=4)
        effects.update(count_fault_effects(run))
        peers = run.cluster.correct_peers
        effects["checkpoints"] += len(peers[0].running.finality.checkpoints.certificates) - 1
        effects["pruned"] += any(checkpoints_of(peer.replica)[0].number > 0 for peer in peers)

    play_drawn(play, draws=2_000 + shard, count=count, min_peers=4)
    assert effects["checkpoints"] and effects["pruned"], effects


def with_pauses(schedule: Schedule) -> Schedule:
    """Insert a pause long enough for a seal after every four steps."""
    steps = list(schedule.steps)
    for place in range(len(steps), 0, -4):
        steps.insert(place, RunFor(300))
    return replace(schedule, steps=tuple(steps))


def cluster_of(peers: int = 4, **options: object) -> Cluster:
    cluster = Cluster(CLUB, peers=peers, witnesses=4, seed=1, **options)  # type: ignore[arg-type]
    cluster.on_step(SealsAgree())
    cluster.run_for(0.5)
    return cluster


@pytest.mark.long
def test_new_peer_installs_a_checkpoint_without_fetching_older_entries() -> None:
    cluster = cluster_of()
    trade(cluster, 400, at=[0, 1, 2, 3])
    cluster.run_for(3)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(2)
    assert newcomer.caught_up
    cluster.run_until_converged(10)
    judge(cluster)
    assert newcomer.entry_count == cluster.peers[0].entry_count == 400
    held = sum(len(log.entries) for log in newcomer.replica.logs.values())
    assert held < 100
    carried = newcomer.history("ONE").events
    assert any(isinstance(event, gb.Carried) for event in carried)
