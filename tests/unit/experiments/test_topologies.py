"""Tests of the fixed graphs of scenarios."""

from collections.abc import Callable

import pytest

import gossipbook as gb
from gossipbook.experiments.worlds._topologies import grid, random_graph, ring
from gossipbook.randomness import SeededRandom


def test_ring_links_each_peer_to_its_nearest_peers() -> None:
    pairs = ring(6, 4, SeededRandom(1))
    assert len(pairs) == 12
    assert {sum(pair) for pair in pairs if 0 in pair} == {1, 2, 4, 5}


def test_grid_has_a_shorter_last_row_and_does_not_wrap_around() -> None:
    # 0 1 2
    # 3 4
    assert sorted(grid(5, 4, SeededRandom(1))) == [(0, 1), (0, 3), (1, 2), (1, 4), (3, 4)]


@pytest.mark.parametrize("degree", [2, 4, 19])
def test_random_graph_is_connected_and_has_the_mean_degree(degree: int) -> None:
    pairs = random_graph(20, degree, SeededRandom(degree))
    assert len({frozenset(pair) for pair in pairs if pair[0] != pair[1]}) == 10 * degree
    reached = {0}
    for _ in range(20):
        reached |= {peer for pair in pairs if reached & set(pair) for peer in pair}
    assert len(reached) == 20


@pytest.mark.parametrize(
    ("graph", "degree"), [(ring, 3), (ring, 0), (ring, 6), (random_graph, 1), (random_graph, 6)]
)
def test_impossible_degree_is_rejected(graph: Callable[..., object], degree: int) -> None:
    with pytest.raises(gb.UsageError, match=f"degree = {degree} .*below `peers`"):
        graph(6, degree, SeededRandom(1))
