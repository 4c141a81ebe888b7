"""Token buckets (burst, refill and debt), and eviction of the oldest items."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.util.limits import TokenBucket, drop_oldest


def test_bucket_allows_an_initial_burst_and_then_a_steady_rate() -> None:
    bucket = TokenBucket(10)
    assert [bucket.take(1, 0) for _ in range(12)] == [True] * 10 + [False] * 2
    assert not bucket.take(1, 99_999)
    assert bucket.take(1, 100_000)
    assert not bucket.take(1, 100_000)
    assert [bucket.take(1, 60_000_000) for _ in range(12)] == [True] * 10 + [False] * 2


def test_burst_size_can_differ_from_rate() -> None:
    bucket = TokenBucket(2, at_once=3)
    assert [bucket.take(1, 10e6) for _ in range(5)] == [True, True, True, False, False]
    assert [bucket.take(1, s * 1e6) for s in (10.4, 10.5, 10.6)] == [False, True, False]
    assert [bucket.take(1, 100e6) for _ in range(4)] == [True, True, True, False]
    assert bucket.refused_count == 5


def test_large_amount_is_granted_once_and_creates_debt() -> None:
    bucket = TokenBucket(10)
    assert bucket.take(35, 0)  # 25 owed: two and a half seconds
    assert not bucket.take(1, 2_500_000)
    assert bucket.take(1, 2_600_000)


def test_penalty_debt_is_capped_at_the_burst_size() -> None:
    bucket = TokenBucket(10, at_once=20)
    bucket.penalize(15, 0)
    assert [bucket.take(1, 0) for _ in range(6)] == [True] * 5 + [False]
    for _ in range(100):
        bucket.penalize(15, 0)
    assert bucket.is_empty(2_000_000) and bucket.is_empty(2_099_999)
    assert not bucket.is_empty(2_100_000)


@pytest.mark.long
@given(
    st.integers(1, 1_000),
    st.lists(st.tuples(st.integers(0, 300_000), st.integers(1, 50)), max_size=100),
)
def test_bucket_never_grants_more_than_rate_plus_burst_plus_one_request(
    rate: int, requests: list[tuple[int, int]]
) -> None:
    bucket = TokenBucket(rate)
    now_us = granted = 0
    for wait_us, amount in requests:
        now_us += wait_us
        granted += amount if bucket.take(amount, now_us) else 0
    assert granted <= rate + rate * now_us // 1_000_000 + 50


def test_frequent_requests_do_not_lower_the_rate() -> None:
    bucket = TokenBucket(300)
    granted = sum(bucket.take(1, now_us) for now_us in range(0, 10_000_001, 1_000))
    assert granted == 300 + 3_000


def test_drop_oldest_evicts_by_insertion_order() -> None:
    items = dict.fromkeys("abcd")
    items["a"] = items.pop("a")
    drop_oldest(items, 2)
    assert list(items) == ["d", "a"]
    drop_oldest(items, 5)
    assert list(items) == ["d", "a"]


def test_refund_returns_tokens_up_to_the_burst_size():
    bucket = TokenBucket(1, 3)
    assert bucket.take(3, 0) and not bucket.take(1, 0)
    bucket.refund(5)
    assert [bucket.take(1, 0) for _ in range(4)] == [True, True, True, False]
