"""Validation of `GossipConfig`: invalid settings are rejected, and the minimum values work."""

from dataclasses import fields, replace
from fractions import Fraction
from typing import Any

import pytest

import gossipbook as gb


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"fanout": -1}, "fanout=-1; give a whole number, 0 or more"),
        ({"fanout": "5"}, "fanout='5'; give a whole number"),
        ({"fanout": 2.5}, "fanout=2.5; give a whole number"),
        ({"fanout": True}, "fanout=True; give a whole number"),
        ({"fanout": None}, "fanout=None; give a whole number"),
        ({"fanout": float("inf")}, "fanout=inf; give a whole number"),
        ({"frame_gap_us": -0.6}, "frame_gap_us=-0.6; give microseconds, 0 or more"),
        ({"pull_us": float("nan")}, "pull_us=nan; give microseconds"),
        ({"compare_us": 1}, "compare_us=1; give microseconds, 1,000 or more"),
        ({"ping_us": 0}, "ping_us=0; give microseconds, 1,000 or more"),
        ({"chunk_entries": 0}, "chunk_entries=0; give a whole number, 1 or more"),
    ],
)
def test_invalid_setting_raises_usage_error_with_remedy(
    settings: dict[str, Any], message: str
) -> None:
    with pytest.raises(gb.UsageError) as raised:
        gb.GossipConfig(**settings)
    assert message in str(raised.value)


def test_every_field_rejects_negative_value() -> None:
    for field in fields(gb.GossipConfig):
        with pytest.raises(gb.UsageError, match=rf"{field.name}=-1;"):
            replace(gb.GossipConfig(), **{field.name: -1})


def test_integral_floats_and_fractions_are_converted_to_int() -> None:
    """Callers often compute microseconds from seconds, which yields floats."""
    config = gb.GossipConfig(fanout=5.0, pull_us=0.3 * 1e5, ping_us=Fraction(5_000))  # type: ignore[arg-type]
    assert repr(config) == repr(gb.GossipConfig(fanout=5, pull_us=30_000, ping_us=5_000))


def test_whole_frontier_limit_is_capped_at_1024_heads() -> None:
    assert gb.GossipConfig(whole_frontier_limit=9_999).whole_frontier_limit == 1_024


def test_cluster_converges_with_minimum_settings() -> None:
    minimal = gb.GossipConfig(
        link_target=2,
        link_limit=2,
        fanout=0,
        push_entries=0,
        chunk_entries=1,
        fetches_per_author=1,
        fetches_per_link=1,
        unknown_authors_limit=1,
        whole_frontier_limit=1,
    )
    genesis = gb.Genesis("least", [gb.Market("ONE")])
    cluster = gb.sim.Cluster(genesis, peers=3, config=minimal)
    for number in range(20):
        order = gb.LimitOrder("ONE", "buy", price=1 + number, quantity=1)
        cluster.submit(number % 3, order)
    cluster.run_until_converged(60)
