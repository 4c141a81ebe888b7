"""Whoever forgot the past, never knew it, or knows all of it: everybody comes to the same.

Checkpoints come every few commands here. The slow twin reads all that was ever written, from
the first entry on; peers prune, restart, lose their stores and join late.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest
from support.repetition import repeated
from support.scenario import trade
from support.schedules import play_and_check, play_drawn, what_bit

import gossipbook as gb
from gossipbook.genesis import Genesis
from gossipbook.sim import Cluster
from gossipbook.sim.checkers import SealsAgree, check_all
from gossipbook.sim.strategies import RunFor, Schedule, make_genesis

GENESIS = Genesis("checkpoints", make_genesis(2).markets, checkpoint_every=6)
CLUB = Genesis("club", [gb.Market("ONE"), gb.Market("TWO")], checkpoint_every=25)
SHARDS = 10
SCHEDULES_PER_SHARD = 8


@pytest.mark.parametrize("shard", repeated(range(SHARDS)))
def test_all_come_to_the_same_state_whatever_they_forgot(shard: int) -> None:
    bites: Counter[str] = Counter()

    def play(schedule: Schedule, cluster_seed: int) -> None:
        run = play_and_check(with_pauses(schedule), GENESIS, cluster_seed, witnesses=4)
        bites.update(what_bit(run))
        peers = run.cluster.correct_peers
        bites["checkpoints"] += len(peers[0].running.checkpoints.vouched) - 1
        bites["pruned"] += any(peer.replica.checkpoints[0].number > 0 for peer in peers)

    play_drawn(play, draws=2_000 + shard, count=SCHEDULES_PER_SHARD, min_peers=4)
    assert bites["checkpoints"] and bites["pruned"], bites


def with_pauses(schedule: Schedule) -> Schedule:
    """There is time for a seal after every few steps."""
    steps = list(schedule.steps)
    for place in range(len(steps), 0, -4):
        steps.insert(place, RunFor(300))
    return replace(schedule, steps=tuple(steps))


def cluster_of(peers: int = 4, **given: object) -> Cluster:
    cluster = Cluster(CLUB, peers=peers, witnesses=4, seed=1, **given)  # type: ignore[arg-type]
    cluster.on_step(SealsAgree())
    cluster.run_for(0.5)
    return cluster


def test_a_newcomer_takes_over_a_state_and_needs_nothing_older() -> None:
    cluster = cluster_of()
    trade(cluster, 400, at=[0, 1, 2, 3])
    cluster.run_for(3)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(2)
    assert newcomer.caught_up
    cluster.run_until_converged(10)
    check_all(cluster)
    assert newcomer.entry_count == cluster.peers[0].entry_count == 400
    held = sum(len(log.entries) for log in newcomer.replica.logs.values())
    assert held < 100
    carried = newcomer.history("ONE").events
    assert any(isinstance(event, gb.Carried) for event in carried)
