"""What is final stays, whoever lies, fails or forgets; and soon everything is final.

Fault schedules with witnesses run in ``test_fault_schedules``, too, by the thousand.
"""

from __future__ import annotations

from collections import Counter

import pytest
from support.repetition import repeated
from support.scenario import cluster_of, trade
from support.schedules import play_and_check, play_drawn, what_bit
from support.witness_stories import play_forgetful_story, play_story

from gossipbook.sim.checkers import check_all
from gossipbook.sim.strategies import Schedule, make_genesis

GENESIS = make_genesis(2)
STORIES = 5


@pytest.mark.long
@pytest.mark.parametrize("first", repeated(range(0, 40, STORIES)))
def test_seals_agree_and_all_is_final_soon_with_liars_among_the_witnesses(first: int) -> None:
    bites: Counter[str] = Counter()
    for number in range(first, first + STORIES):
        bites += play_story(number)
    assert bites["seals"] > 2 * STORIES
    for what in ("crashes", "partitions"):
        assert bites[what] > 0, f"no {what} in {bites}"
    assert bites["LyingWitness"] + bites["Equivocator"] > 0, f"nobody lied in {bites}"


@pytest.mark.long
@pytest.mark.parametrize("first", repeated(range(8, 104, 12)))
def test_a_witness_that_forgets_again_and_again_never_contradicts_itself(first: int) -> None:
    assert sum(play_forgetful_story(number) for number in range(first, first + 12)) > 30


def test_seals_agree_and_all_is_final_soon_after_any_faults() -> None:
    bites: Counter[str] = Counter()

    def play(schedule: Schedule, cluster_seed: int) -> None:
        bites.update(what_bit(play_and_check(schedule, GENESIS, cluster_seed, witnesses=4)))

    play_drawn(play, draws=13, count=16)
    assert bites["seals"] > 12 and bites["forks proven"] and bites["crashes"], bites


def test_a_witness_that_forgot_votes_again_where_all_must_sign_since_a_log_was_closed() -> None:
    # It waited for as many answers as make a quorum, and there were not so many others.
    cluster = cluster_of(5, seed=1, witnesses=4)
    trade(cluster, 20, at=[0, 1, 2, 3])
    cluster.run_for(1)
    cluster.equivocate(3)
    cluster.run_for(2)
    cluster.crash(0)
    cluster.run_for(1)
    cluster.restart(0, "lost")
    trade(cluster, 10, at=[1, 2])
    cluster.run_for(3)
    assert [len(peer.running.witnessing.witnesses) for peer in cluster.correct_peers] == [3] * 4
    assert all(peer.replica.oldest_unsealed_ms() is None for peer in cluster.correct_peers)
    cluster.run_until_converged(10)
    check_all(cluster)
