"""Replicas agree with the reference model on histories whose logs repeat each other's calls."""

from collections import Counter

import pytest
from campaigns.simulated.repeats import play_history
from support.repetition import repeated

BATCH = 6


@pytest.mark.parametrize("first_seed", repeated(range(0, 8 * BATCH, BATCH)))
def test_replicas_agree_with_the_reference(first_seed):
    counts = sum(map(play_history, range(first_seed, first_seed + BATCH)), Counter())
    assert all(counts[name] for name in ("repeats", "forks", "packings", "swaps", "cached starts"))
