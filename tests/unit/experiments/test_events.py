"""Tests of a scenario's events, and of the times at which they occur."""

from itertools import product

import pytest

import gossipbook as gb
from gossipbook.experiments.worlds._events import _times_of, split


def test_repeated_event_keeps_to_its_decimal_times_and_stops_before_the_load_ends():
    for first, every, stop in product(range(12), range(1, 12), (12, 21, 60)):
        times_s = _times_of({"s": first / 10, "every_s": every / 10}, stop / 10)
        assert times_s == [tenths / 10 for tenths in range(first, stop, every)]


def test_repeated_event_that_begins_after_the_load_occurs_once():
    assert _times_of({"s": 7, "every_s": 1}, 6.0) == [7]


@pytest.mark.parametrize(("one_way", "arriving"), [(False, set()), (True, {(2, 0), (2, 1)})])
def test_one_way_split_of_three_spares_the_messages_of_the_last_part(one_way, arriving):
    cluster = gb.sim.Cluster(gb.Genesis("test", [gb.Market("TEA")]), peers=3)
    split(cluster, [0, 1], parts=3, one_way=one_way)
    pairs = [(first, second) for first, second in product(range(3), repeat=2) if first != second]
    assert {pair for pair in pairs if not cluster.is_cut(*pair)} == arriving
