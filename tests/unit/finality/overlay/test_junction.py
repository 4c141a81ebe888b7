"""The junction pairs, replaces, expires and rate-limits the legs of tunnels."""

from types import SimpleNamespace

import pytest

import gossipbook as gb
from gossipbook.finality.overlay.junction import Junction, JunctionLeg


class Leg(JunctionLeg):
    has_given_up = False
    close_count = 0

    def is_waiting(self):
        return not self.has_given_up

    def close(self):
        self.close_count += 1


@pytest.fixture
def junction():
    tunnels = SimpleNamespace(may_relay=lambda *_: True, can_call=lambda _: True)
    return Junction(tunnels, gb.GossipConfig(tunnel_bytes_per_s=1_000, relay_bytes_per_s=2_000))


def add(junction, caller, target):
    leg = Leg(caller=caller, target=target)
    junction.add(leg, 0)
    return leg


def test_new_leg_closes_both_legs_of_the_older_tunnel(junction):
    first, second = add(junction, b"a", b"b"), add(junction, b"b", b"a")
    newer = add(junction, b"a", b"b")
    assert list(junction.legs.values()) == [newer]
    junction.remove(first)
    assert (first.close_count, second.close_count, newer.close_count) == (1, 1, 0)
    assert newer in junction and newer.other is None


def test_leg_whose_caller_has_given_up_is_not_paired(junction):
    add(junction, b"a", b"b").has_given_up = True
    assert add(junction, b"b", b"a").other is None


def test_data_on_an_unpaired_leg_closes_it(junction):
    leg = add(junction, b"a", b"b")
    assert junction.route(leg, 0) is None
    assert leg.close_count == 1


def test_data_extends_only_the_deadline_of_its_leg(junction):
    first, second = add(junction, b"a", b"b"), add(junction, b"b", b"a")
    assert junction.route(first, 5_000_000) is second
    assert (first.deadline_us, second.deadline_us) == (35_000_000, 30_000_000)


def test_data_beyond_the_burst_waits_for_the_stricter_limit(junction):
    busy, idle = add(junction, b"a", b"b"), add(junction, b"c", b"d")
    junction.charge(busy, 250, 0)
    assert junction.pause_us(busy, 0) == 0
    junction.charge(busy, 750, 0)
    assert (junction.pause_us(busy, 0), junction.pause_us(idle, 0)) == (750_000, 250_000)
