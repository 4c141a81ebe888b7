"""Tests of the times at which a scenario's events occur."""

from itertools import product

from gossipbook.experiments.worlds._events import _times_of


def test_repeated_event_keeps_to_its_decimal_times_and_stops_before_the_load_ends():
    for first, every, stop in product(range(12), range(1, 12), (12, 21, 60)):
        times_s = _times_of({"s": first / 10, "every_s": every / 10}, stop / 10)
        assert times_s == [tenths / 10 for tenths in range(first, stop, every)]


def test_repeated_event_that_begins_after_the_load_occurs_once():
    assert _times_of({"s": 7, "every_s": 1}, 6.0) == [7]
