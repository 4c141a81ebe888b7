"""Random sampling for gossip: unbiased, reproducible subsets and bounded jitter."""

from hypothesis import given
from hypothesis import strategies as st

from gossipbook.randomness import SeededRandom, jittered, random_subset


@given(st.lists(st.integers(), unique=True), st.integers(0, 12), st.integers(0, 99))
def test_random_subset_has_requested_size_and_no_duplicates(
    items: list[int], size: int, seed: int
) -> None:
    chosen = random_subset(items, size, SeededRandom(seed))
    assert len(chosen) == len(set(chosen)) == min(size, len(items))
    assert set(chosen) <= set(items)
    assert chosen == random_subset(items, size, SeededRandom(seed))


def test_random_subset_is_uniform() -> None:
    random = SeededRandom(1)
    counts = [0] * 10
    for _ in range(5_000):
        for item in random_subset(range(10), 3, random):
            counts[item] += 1
    # 1,500 each, within about four standard deviations
    assert all(1_350 < count < 1_650 for count in counts)


@given(st.integers(4, 10**9), st.integers(0, 99))
def test_jitter_stays_within_25_percent(interval_us: int, seed: int) -> None:
    value = jittered(interval_us, SeededRandom(seed))
    assert interval_us * 3 // 4 <= value <= -(-interval_us * 5 // 4)


def test_jitter_reaches_both_bounds() -> None:
    random = SeededRandom(2)
    values = {jittered(8, random) for _ in range(500)}
    assert values == {6, 7, 8, 9, 10}
