"""An unset ``fanout`` reads as a plain 5, and only a caller's value sets it."""

import marshal
import pickle
from copy import copy, deepcopy
from dataclasses import asdict, dataclass, fields, replace

import pytest

from gossipbook import GossipConfig
from gossipbook.framework.unset import is_unset

COPIERS = {
    "pickle": lambda config: pickle.loads(pickle.dumps(config)),
    "replace": lambda config: replace(config, ping_us=2_000),
    "repr": lambda config: eval(repr(config)),
    "copy": copy,
    "deepcopy": deepcopy,
}


@pytest.mark.parametrize("copier", COPIERS.values(), ids=COPIERS)
def test_copy_keeps_whether_the_fanout_is_set(copier):
    assert is_unset(copier(GossipConfig()), "fanout")
    assert not is_unset(copier(GossipConfig(fanout=5)), "fanout")


def test_default_value_is_set_if_a_caller_passes_it():
    config = GossipConfig()
    assert not is_unset(replace(config, fanout=5), "fanout")
    assert not is_unset(GossipConfig(fanout=config.fanout), "fanout")


def test_serializer_that_refuses_subclasses_of_int_takes_the_settings():
    config = GossipConfig()
    read = {field.name: getattr(config, field.name) for field in fields(config)}
    defaults = {field.name: field.default for field in fields(config)}
    for settings in read, defaults, asdict(config):
        assert marshal.loads(marshal.dumps(settings))["fanout"] == 5


def test_subclass_with_its_own_default_has_set_it():
    @dataclass(frozen=True)
    class Sparse(GossipConfig):
        fanout: int = 2

    assert Sparse().fanout == 2 and not is_unset(Sparse(), "fanout")
