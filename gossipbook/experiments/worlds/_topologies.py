"""Fixed graphs for simulated scenarios: the values of ``topology``.

A topology is a function in ``TOPOLOGIES`` or one of the user's own. It receives the number of
peers, the setting ``degree`` and a seeded RNG, and returns the pairs of peers that may link.
"""

from math import isqrt

import gossipbook as gb
from gossipbook.randomness import SeededRandom

Pairs = list[tuple[int, int]]


def ring(peers: int, degree: int, random: SeededRandom) -> Pairs:
    """Return a ring in which each peer is linked to the ``degree`` peers nearest to it."""
    if degree % 2 or not 2 <= degree < peers:
        raise gb.UsageError(
            f"degree = {degree} in a ring of {peers}; give an even number from 2, below `peers`"
        )
    steps = range(1, degree // 2 + 1)
    return [(peer, (peer + step) % peers) for peer in range(peers) for step in steps]


def grid(peers: int, degree: int, random: SeededRandom) -> Pairs:
    """Return a grid that is filled row by row, and is as square as possible. Each peer is linked
    to its up to four neighbours, whatever the ``degree``.
    """
    width = isqrt(peers - 1) + 1
    across = [(peer - 1, peer) for peer in range(peers) if peer % width]
    return across + [(peer - width, peer) for peer in range(width, peers)]


def random_graph(peers: int, degree: int, random: SeededRandom) -> Pairs:
    """Return a connected graph with a mean of ``degree`` links per peer: a random tree, and further
    pairs that are drawn uniformly.
    """
    if not 2 <= degree < peers:
        raise gb.UsageError(
            f"degree = {degree} in a random graph of {peers}; give a number from 2, below `peers`"
        )
    order = random.sample(range(peers), peers)
    tree = ((order[random.below(place)], order[place]) for place in range(1, peers))
    pairs = {(min(pair), max(pair)) for pair in tree}
    while len(pairs) < peers * degree // 2:
        first, second = random.below(peers), random.below(peers)
        if first != second:
            pairs.add((min(first, second), max(first, second)))
    return sorted(pairs)


TOPOLOGIES = {"ring": ring, "grid": grid, "random": random_graph}
