"""A program's subclass keeps its own fields in a pickle, although its base has gained one."""

from copy import copy
from dataclasses import dataclass, fields, make_dataclass

import pytest

import gossipbook as gb
from gossipbook.sim.schedule import End, RaceProgram, RunFor, Schedule, TradeWithProgram

GROWN = [
    (gb.Link, "tcp", False),
    (gb.GossipConfig, "fair_share_delay_us", 500_000),
    (TradeWithProgram, "rival_percent", 0),
]


def subclass_of(base, *names, slots=False):
    own = [(name, str, "default") for name in names]
    return make_dataclass("Own", own, bases=(base,), frozen=True, slots=slots)


def load(cls, state):
    loaded = object.__new__(cls)
    loaded.__setstate__(state)
    return loaded


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize(("base", "name", "default"), GROWN)
def test_state_of_0_8_gets_the_default_before_the_own_fields(base, name, default, slots):
    cls = subclass_of(subclass_of(base, "label", slots=slots), "owner", slots=slots)
    added = name, "rejoin_times_out"
    state = [field.name for field in fields(cls) if field.name not in added]
    loaded = load(cls, state)
    assert getattr(loaded, name) == default
    assert [getattr(loaded, field) for field in state] == state


def test_config_of_0_14_keeps_its_timeout_and_its_own_fields():
    cls = subclass_of(gb.GossipConfig, "label")
    state = [field.name for field in fields(cls) if field.name != "rejoin_times_out"]
    loaded = load(cls, [*state, "gossipbook: state with fair_share_delay_us"])
    assert loaded.rejoin_times_out is True
    assert [getattr(loaded, field) for field in state] == state


@pytest.mark.parametrize("tcp", [False, True])
def test_new_state_loads_after_the_subclass_has_gained_a_field(tcp):
    state = subclass_of(gb.Link, "label")(tcp=tcp, label="lte").__getstate__()
    loaded = load(subclass_of(gb.Link, "label", "owner"), state)
    assert (loaded.tcp, loaded.label, loaded.owner) == (tcp, "lte", "default")


def test_subclass_that_restores_its_own_state_gets_no_mark():
    @dataclass(frozen=True)
    class Own(gb.Link):
        label: str = ""

        def __setstate__(self, state):
            for field, value in zip(fields(self), state, strict=True):
                object.__setattr__(self, field.name, value)

    assert copy(Own(label="lte")) == Own(label="lte")


@pytest.mark.parametrize(("base", "state"), [(RunFor, [5]), (End, [1]), (RaceProgram, [1, 2, 3])])
def test_step_of_0_10_gets_all_new_defaults(base, state):
    own = subclass_of(base, "label")
    assert load(base, state) == base(*state)
    assert load(own, [*state, "mine"]) == own(*state, "mine")


def test_state_with_an_older_mark_gets_only_the_later_defaults():
    own = subclass_of(Schedule, "label")(3, seed=7, label="mine")
    state = [getattr(own, field.name) for field in fields(own) if field.name != "reaction_ms"]
    assert load(type(own), [*state, "gossipbook: state with seed"]) == own == copy(own)
