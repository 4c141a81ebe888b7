"""`GossipConfig` rejects invalid settings, works with the minimum values, and can be saved."""

import json
import pickle
from dataclasses import asdict, dataclass, fields, replace
from fractions import Fraction
from typing import Any

import msgspec
import pytest

import gossipbook as gb


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"fanout": -1}, "fanout=-1; give a whole number, 0 or more, or leave it out"),
        ({"fanout": "5"}, "fanout='5'; give a whole number"),
        ({"fanout": 2.5}, "fanout=2.5; give a whole number"),
        ({"fanout": True}, "fanout=True; give a whole number"),
        ({"link_target": None}, "link_target=None; give a whole number"),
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


# ---------------------------------------------------------------- saved settings


def trace_of(config):
    """Return the hash of a run whose peers have more links than a fan-out of 5 serves."""
    genesis = gb.Genesis("shop", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=12, seed=1, config=config)
    cluster.run_for(2)
    for index in range(3):
        cluster.submit(index, gb.LimitOrder("TEA", "buy", price=50, quantity=1))
        cluster.run_for(0.2)
    return cluster.trace_hash


@dataclass(frozen=True)
class Subclass(gb.GossipConfig):
    pass


RELOADS = {
    "JSON": lambda config: gb.GossipConfig(**json.loads(json.dumps(asdict(config)))),
    "msgspec": lambda config: msgspec.convert(msgspec.to_builtins(config), gb.GossipConfig),
    "TOML": lambda config: msgspec.toml.decode("ping_us = 1_000_000", type=gb.GossipConfig),
    "pickle": lambda config: pickle.loads(pickle.dumps(config)),
    "repr": lambda config: eval(repr(config), vars(gb)),
    "subclass": lambda config: Subclass(),
}


@pytest.mark.long
@pytest.mark.parametrize("reload", RELOADS.values(), ids=RELOADS)
def test_reloaded_default_settings_give_the_same_run(reload):
    original = gb.GossipConfig()
    loaded = reload(original)
    assert asdict(loaded) == asdict(original)
    assert trace_of(loaded) == trace_of(original)


@pytest.mark.long
def test_set_fanout_gives_unequal_settings_and_another_run():
    assert gb.GossipConfig(fanout=5) != gb.GossipConfig()
    assert trace_of(gb.GossipConfig(fanout=5)) != trace_of(gb.GossipConfig())
