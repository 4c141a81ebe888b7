"""A pickle from before a dataclass gained fields loads with their defaults."""

from dataclasses import astuple, dataclass

import pytest

from gossipbook.util.pickles import with_defaults_for_old_pickles


@with_defaults_for_old_pickles(second=20, third=30)
@dataclass(frozen=True, slots=True)
class Grown:
    first: int
    second: int
    third: int


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize(
    ("state", "values"),
    [([1, 9], (1, 20, 30, 9)), ([1, 2, 9], (1, 2, 30, 9)), ([1, 2, 3, 9], (1, 2, 3, 9))],
)
def test_subclass_keeps_its_own_field(state, values, slots):
    @dataclass(frozen=True, slots=slots)
    class Own(Grown):
        extra: int

    loaded = object.__new__(Own)
    loaded.__setstate__(state)
    assert astuple(loaded) == values
