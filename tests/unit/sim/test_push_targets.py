"""``Cluster(push_targets=...)``: a user's function chooses where entries are pushed."""

from typing import Any

import pytest
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.randomness import SeededRandom

LINK = gb.Link(latency=(0.001, 0.001))


def test_entry_follows_the_chosen_path_in_a_full_mesh() -> None:
    calls = []

    def next_peer(sender: int, author: int | None, candidates: list[int], _: object) -> list[int]:
        calls.append((sender, author, candidates))
        return [(sender + 1) % 4]

    cluster = gb.sim.Cluster(
        GENESIS, peers=4, link=LINK, push_targets=next_peer, track_arrivals=True
    )
    cluster.run_for(1)
    receipt = cluster.submit(2, limit())
    cluster.run_until_converged(5)
    path = [(arrival.sender, arrival.peer) for arrival in cluster.arrivals(receipt)]
    assert path == [(None, 2), (2, 3), (3, 0), (0, 1)]
    assert calls[:3] == [(2, 2, [0, 1, 3]), (3, 2, [0, 1]), (0, 2, [1])]
    assert cluster.copies(receipt) == ()


@pytest.mark.parametrize("witnesses", [0, 4])
def test_cluster_converges_without_any_push(witnesses: int) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, witnesses=witnesses, push_targets=lambda *_: [])
    cluster.run_for(1)
    cluster.submit(4, limit())
    assert all(peer.entries >= 1 for peer in cluster.run_until_converged(5).peers)


def test_transcript_reproduces_random_choices() -> None:
    def any_one(_: int, __: int | None, candidates: list[int], random: SeededRandom) -> list[int]:
        return [random.choice(candidates)]

    cluster = gb.sim.Cluster(GENESIS, peers=6, push_targets=any_one)
    cluster.run_for(1)
    cluster.submit(0, limit())
    cluster.run_until_converged(5)
    again: dict[str, Any] = {"any_one": any_one}
    exec(cluster.transcript(), again)
    assert again["cluster"].trace_hash == cluster.trace_hash


@pytest.mark.parametrize("result", [None, 1, [0], [1, 7], [True], [[1]]])
def test_result_must_be_a_subset_of_the_candidates(result: Any) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, push_targets=lambda *_: result)
    cluster.run_for(1)
    with pytest.raises(gb.UsageError, match=r"at peer 0; .* its candidates, \[1, 2\]"):
        cluster.submit(0, limit())
        cluster.run_for(1)


@pytest.mark.parametrize("push_targets", ["flood", lambda sender, candidates: candidates])
def test_function_must_take_four_arguments(push_targets: Any) -> None:
    with pytest.raises(gb.UsageError, match=r"takes \(sender, author, candidates, random\)"):
        gb.sim.Cluster(GENESIS, push_targets=push_targets)
