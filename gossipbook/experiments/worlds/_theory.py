"""The theory of push gossip, which figures show beside the measurements."""

from math import log


def push_rounds(peers: float, pushes: float) -> float:
    """Return the gossip rounds until all peers have a message, if each peer that has it makes
    ``pushes`` successful pushes to random peers in every gossip round.

    The informed peers first multiply by 1 + ``pushes`` per gossip round, and then the uninformed
    ones shrink by a factor of e to the ``pushes``. Doerr, Huber and Levavi (arXiv:1001.3056) give
    this time for one push per gossip round that succeeds with a probability of ``pushes``. Beyond
    1, it is the same argument in the mean. The formula is asymptotic in ``peers``.
    """
    return log(peers) / log(1 + pushes) + log(peers) / pushes
