"""The link model: latency, loss, duplication, reordering, bandwidth and partitions."""

from collections import Counter
from dataclasses import replace
from fractions import Fraction

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossipbook.errors import UsageError
from gossipbook.randomness import SeededRandom
from gossipbook.transport.link_model import (
    NO_PARTITION,
    Link,
    LinkModel,
    Partition,
    RandomStreams,
    trip_us,
)

NEVER = 0xFFFF


class ScriptedBits:
    """A fake random generator that returns the four given 16-bit draws for each message."""

    def __init__(self, *draws: dict[str, int]) -> None:
        self._draws = list(draws)

    def bits(self, count: int) -> int:
        assert count == 64
        draw = self._draws.pop(0)
        return (
            draw.get("loss", NEVER)
            | draw.get("duplication", NEVER) << 16
            | draw.get("reordering", NEVER) << 32
            | draw.get("latency", 0) << 48
        )


def scripted(link: Link, *draws: dict[str, int]) -> LinkModel:
    return LinkModel(link, ScriptedBits(*draws))  # type: ignore[arg-type]


def test_measured_latencies_are_drawn_uniformly() -> None:
    link = Link(latency=[0.3, 0.1, 0.1, 0.2])
    draws = [{"latency": 0xFFFF * part // 8} for part in (0, 1, 3, 5, 7, 8)]
    model = scripted(link, *draws)
    arrivals = [model.arrivals(1, 1_000_000 * number)[0] for number in range(6)]
    assert [at_us % 1_000_000 for at_us in arrivals] == [100_000] * 3 + [200_000] + [300_000] * 2


def test_one_way_delay_is_drawn_from_the_configured_latencies() -> None:
    random = SeededRandom(1)
    assert {trip_us(Link(latency=(0.1, 0.1)), random) for _ in range(9)} == {100_000}
    assert {trip_us(Link(latency=(1, 2, 4)), random) for _ in range(99)} == {
        10**6,
        2 * 10**6,
        4 * 10**6,
    }


def test_reordered_message_is_late_and_delays_no_other() -> None:
    link = Link(latency=(0.0, 0.1), reordering=0.5)
    model = scripted(link, {"reordering": 32_767}, {}, {"reordering": 0}, {"reordering": 32_768})
    assert model.arrivals(1, 0) == (400_000,)
    assert model.arrivals(1, 1) == (1,)
    assert model.arrivals(1, 2) == (14,)  # 400,000 / 32,768 more
    assert model.arrivals(1, 3) == (3,)


def test_reordering_also_delays_on_fixed_latency_link() -> None:
    model = scripted(Link(latency=(0.05, 0.05), reordering=1), {"reordering": 0xFFFF})
    assert model.arrivals(1, 0) == (250_000,)


def test_duplicate_arrives_later_and_delays_no_other() -> None:
    link = Link(latency=(0.0, 0.1), duplication=0.5)
    model = scripted(link, {"duplication": 32_767}, {"duplication": 32_768})
    assert model.arrivals(1, 0) == (0, 100_000)
    assert model.arrivals(1, 5) == (5,)


def test_limited_bandwidth_transmits_messages_one_after_another() -> None:
    model = scripted(Link(latency=(0.01, 0.01), bandwidth=1_000), {}, {}, {}, {})
    assert model.arrivals(500, 0) == (510_000,)
    assert model.arrivals(1, 0) == (511_000,)
    assert model.busy_until_us == 501_000
    assert model.arrivals(1, 2_000_000) == (2_011_000,)
    assert model.arrivals(0, 2_000_000) == (2_011_000,)


def test_arrival_times_match_recorded_test_vector() -> None:
    link = Link(loss=0.2, duplication=0.2, reordering=0.2, bandwidth=100_000)
    model = LinkModel(link, SeededRandom(7))
    arrivals = [model.arrivals(100 + number, 1_000 * number) for number in range(12)]
    assert arrivals == FROZEN_ARRIVALS


FROZEN_ARRIVALS = [
    (17528, 60773),
    (21321, 51252),
    (),
    (44522,),
    (53664, 64574),
    (99769,),
    (44522,),
    (),
    (171514,),
    (),
    (44522,),
    (),
]


@pytest.mark.long
@given(
    st.integers(0, 1 << 64),
    st.lists(st.tuples(st.integers(0, 10_000), st.integers(0, 100_000)), max_size=40),
)
@settings(max_examples=100)
def test_same_seed_gives_same_arrivals_after_minimum_delay(seed, messages) -> None:
    link = Link(loss=0.1, duplication=0.3, reordering=0.3, bandwidth=50_000)
    model, other = (LinkModel(link, SeededRandom(seed)) for _ in range(2))
    now_us = 0
    for size_bytes, pause_us in messages:
        now_us += pause_us
        arrivals = model.arrivals(size_bytes, now_us)
        assert arrivals == other.arrivals(size_bytes, now_us)
        assert list(arrivals) == sorted(arrivals)
        assert all(type(time) is int for time in arrivals)
        assert all(time >= now_us + 5_000 + size_bytes * 20 for time in arrivals)


def test_named_random_streams_are_independent() -> None:
    streams, alone = RandomStreams(SeededRandom(1)), RandomStreams(SeededRandom(1))
    draws = []
    for _ in range(5):
        streams.of(2, 1).bits(64)
        streams.of(1, "disk").between(1, 9)
        draws.append(streams.of(1, 2).bits(64))
    assert draws == [alone.of(1, 2).bits(64) for _ in range(5)]
    names = [(1, 2), (2, 1), (1, "2"), (1, b"2"), (12,), (1, 2, 3)]
    assert len({streams.of(*name).bits(64) for name in names}) == len(names)
    assert RandomStreams(SeededRandom(2)).of(1, 2).bits(64) != draws[0]


@pytest.mark.long
def test_draws_are_uniform_within_and_across_streams() -> None:
    """A link model splits each random draw into four 16-bit numbers."""
    streams = RandomStreams(SeededRandom(1))
    along = [streams.of("one").bits(64) for _ in range(8_000)]
    across = [streams.of(sender, 0).bits(64) for sender in range(8_000)]
    for draws in (along, across):
        for shift in (0, 16, 32, 48):
            counts = Counter(draw >> shift + 12 & 15 for draw in draws)
            # Chi-squared with 15 degrees of freedom exceeds 45 once in 13,000 runs.
            assert sum((counts[part] - 500) ** 2 / 500 for part in range(16)) < 45
    rolls = Counter(streams.of("dice").between(1, 6) for _ in range(6_000))
    assert sorted(rolls) == [1, 2, 3, 4, 5, 6] and min(rolls.values()) > 880  # four deviations


def test_probabilities_are_never_rounded_to_0_or_1() -> None:
    assert scripted(Link(loss=0.0), {"loss": 0}).arrivals(1, 0) == (5_000,)
    assert scripted(Link(loss=1), {"loss": 0xFFFF}).arrivals(1, 0) == ()
    assert scripted(Link(loss=1e-9), {"loss": 0}).arrivals(1, 0) == ()
    assert scripted(Link(loss=1 - 1e-9), {"loss": 0xFFFF}).arrivals(1, 0) == (5_000,)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"latency": (0.2, 0.1)}, "latency"),
        ({"latency": (-0.1, 0.1)}, "latency"),
        ({"latency": (0.0, float("inf"))}, "latency"),
        ({"latency": (float("nan"), 1.0)}, "latency"),
        ({"latency": -0.1}, "latency"),
        ({"latency": True}, "latency"),
        ({"latency": None}, "latency"),
        ({"latency": float("inf")}, "latency"),
        ({"latency": (0.1,)}, "latency"),
        ({"latency": ("0", "1")}, "latency"),
        ({"latency": "123"}, "latency"),
        ({"latency": (0.1, 0.2, -0.1)}, "latency"),
        ({"latency": (0.1, 0.2, float("nan"))}, "latency"),
        ({"latency": (0.1, 0.2, None)}, "latency"),
        ({"latency": (0, 10**400)}, "latency"),
        ({"loss": -0.1}, "loss"),
        ({"loss": 1.1}, "loss"),
        ({"loss": True}, "loss"),
        ({"duplication": float("nan")}, "duplication"),
        ({"reordering": "0.5"}, "reordering"),
        ({"bandwidth": 0}, "bandwidth"),
        ({"bandwidth": -5.0}, "bandwidth"),
        ({"bandwidth": float("inf")}, "bandwidth"),
    ],
)
def test_invalid_link_error_names_the_field(arguments, reason) -> None:
    with pytest.raises(UsageError, match=reason):
        Link(**arguments)


@pytest.mark.parametrize("delay_s", [0, 0.01, 2])
def test_plain_number_is_a_constant_latency(delay_s) -> None:
    link, bounded = Link(latency=delay_s), Link(latency=(delay_s, delay_s))
    assert link == bounded and repr(link) == repr(bounded)


def test_links_compare_and_hash_by_value() -> None:
    assert Link(latency=[0.1, 0.2]) == Link(latency=(0.1, 0.2))
    assert Link(latency=[3, 1, 2]) == Link(latency=(1, 2, 3))
    assert hash(Link()) == hash(Link())
    assert replace(Link(latency=[1, 2, 3]), latency=(5, 5)) == Link(latency=(5, 5))


def test_link_converts_other_real_types_to_builtin_numbers() -> None:
    """Fraction stands in for NumPy's numbers, which also register as Real."""
    link = Link(latency=(Fraction(1, 4), Fraction(1)), loss=Fraction(1, 2))  # type: ignore[arg-type]
    assert repr(link) == repr(Link(latency=(0.25, 1.0), loss=0.5))


PEERS = range(6)


@pytest.mark.long
@given(st.lists(st.frozensets(st.sampled_from(PEERS)), max_size=4), st.booleans())
def test_partition_connects_only_peers_that_share_a_group(
    groups: list[frozenset[int]], one_way: bool
) -> None:
    partition = Partition(tuple(groups), one_way)
    rest = frozenset(PEERS).difference(*groups)
    for sender in PEERS:
        for receiver in PEERS:
            together = any({sender, receiver} <= group for group in (*groups, rest))
            reaches = together or (one_way and sender in rest)
            assert partition.cuts(sender, receiver) != reaches
            assert not NO_PARTITION.cuts(sender, receiver)
