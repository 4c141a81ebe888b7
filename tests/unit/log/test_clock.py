"""Clocks: monotonic HLC timestamps, bounded median correction, and wall clock jumps."""

from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.log.clock import (
    MAX_CORRECTION_US,
    Instant,
    LogicalClock,
    NetworkClock,
    hlc_at,
    hlc_milliseconds,
    hlc_second,
    median_offset_us,
)


def test_timestamp_is_milliseconds_plus_16_bit_counter() -> None:
    assert hlc_at(1) == 65_536
    assert hlc_milliseconds(hlc_at(1_234) + 65_535) == 1_234
    assert hlc_second(hlc_at(1_999) + 65_535) == 1
    assert hlc_second(hlc_at(2_000)) == 2


def test_median_includes_own_offset_of_zero() -> None:
    assert median_offset_us([]) == 0
    assert median_offset_us([10]) == 5  # of 0 and 10, the mean
    assert median_offset_us([10, 30]) == 10
    assert median_offset_us([-7, 10, 30]) == 5
    assert median_offset_us([-50, -40, 3]) == -20
    assert median_offset_us([-5, -4]) == -4


@given(st.integers(-(10**13), 10**13))
def test_two_clocks_meet_in_the_middle_and_neither_moves_by_more_than_half_a_second(
    apart_us: int,
) -> None:
    one_us, other_us = median_offset_us([apart_us]), median_offset_us([-apart_us])
    assert -500_000 <= one_us <= 500_000
    left_us = apart_us + other_us - one_us
    assert abs(left_us) == pytest.approx(max(0, abs(apart_us) - 1_000_000), abs=1)


@pytest.mark.long
@given(st.lists(st.integers(-1_000, 1_000)), st.data())
def test_byzantine_clocks_without_majority_shift_clock_by_at_most_half_a_second(
    honest: list[int], data: st.DataObject
) -> None:
    most = len(honest) + 1  # our own clock is right, too
    byzantine = data.draw(st.lists(st.integers(-(10**15), 10**15), max_size=most))
    assert -501_000 <= median_offset_us([*honest, *byzantine]) <= 501_000


def test_only_a_majority_of_clocks_can_lower_the_timestamp_limit() -> None:
    clock = NetworkClock()
    clock.update([-7_200_000_000])
    assert (clock.local_ms(10_000_000), clock.median_ms(10_000_000)) == (9_500, 10_000)
    clock.update([7_200_000_000])
    assert (clock.local_ms(10_000_000), clock.median_ms(10_000_000)) == (10_500, 10_500)
    clock.update([-7_000_000, -7_000_000])
    assert clock.local_ms(10_000_000) == 3_000 == clock.median_ms(10_000_000)


def test_clock_is_out_of_bounds_if_half_of_all_clocks_are_far_off() -> None:
    clock = NetworkClock()
    for offsets_us, skew_us, out_of_bounds in (
        ([2_000_000], 500_000, False),
        ([2_000_001], 2_000_001, True),
        ([-7_200_000_000], -7_200_000_000, True),
        ([-7_200_000_000, 0], 0, False),
        ([3_000_000, 3_200_000, 4_000_000], 3_100_000, False),
    ):
        clock.update(offsets_us)
        assert (clock.skew_us, clock.out_of_bounds) == (skew_us, out_of_bounds)


def local_times(clock: NetworkClock, *readings: tuple[float, float]) -> list[float]:
    """Return the local clock's seconds for each (monotonic, wall) reading."""
    times = []
    for monotonic_s, wall_s in readings:
        clock.detect_jump(Instant(round(monotonic_s * 1e6), round(wall_s * 1e6)))
        times.append(clock.local_ms(round(wall_s * 1e6)) / 1e3)
    return times


def test_transient_wall_clock_jump_is_ignored() -> None:
    readings = ((1, 101), (2, 102), (3, 7_303), (4, 7_304), (5, 105))
    assert local_times(NetworkClock(), *readings) == [101, 102, 103, 104, 105]
    assert local_times(NetworkClock(), (1, 101), (2, 42), (3, 103)) == [101, 102, 103]


def test_small_wall_clock_changes_are_accepted_immediately() -> None:
    readings = [(1.0, 101.0), (2.0, 103.9), (3.0, 103.0), (4.0, 102.5), (5.0, 105.0)]
    assert local_times(NetworkClock(), *readings) == [wall for _, wall in readings]


def test_each_step_and_each_new_jump_is_reported_once() -> None:
    clock = NetworkClock()
    readings = [(0, 0), (1, 2), (2, 3_603), (3, 3_604), (4, 7_205), (5, 6)]
    changes_us = [clock.detect_jump(Instant(ran * 10**6, wall * 10**6)) for ran, wall in readings]
    assert [us // 10**6 for us in changes_us] == [0, 1, 3_600, 0, 3_600, 0]


@given(st.lists(st.integers(-6_000, 6_000) | st.integers(-2_000_000, 2_000_000)))
def test_reported_steps_and_drift_add_up_to_the_change_of_the_wall_clock(changes_us) -> None:
    clock, reported_us, lead_us = NetworkClock(), 0, 0
    for now_us, change_us in enumerate([0, *changes_us]):
        lead_us += change_us
        reported_us += clock.detect_jump(Instant(now_us, now_us + lead_us))
        assert abs(lead_us - reported_us) < 20_000
    assert reported_us + clock.take_drift_us() == lead_us
    assert clock.take_drift_us() == 0


@given(
    tick_us=st.just(15_625) | st.integers(1, 20_000),
    gaps_us=st.lists(st.integers(0, 5_000) | st.integers(0, 10**7)),
)
def test_ticks_of_a_coarse_wall_clock_are_no_steps(tick_us, gaps_us) -> None:
    clock = NetworkClock()
    for now_us in accumulate(gaps_us):
        assert clock.detect_jump(Instant(now_us, now_us - now_us % tick_us)) == 0


def test_present_follows_a_jump_forward_only_while_it_is_being_checked() -> None:
    clock = NetworkClock()
    assert local_times(clock, (0, 0), (1, 3_601)) == [0, 1]
    assert clock.present_ms(3_601_000_000) == 1_000, "links have refuted it"
    clock.is_jump_unconfirmed = True
    assert clock.present_ms(3_601_000_000) == 3_601_000
    clock.accept_jump(Instant(1_000_000, 3_601_000_000))
    assert local_times(clock, (2, 3_602), (3, 3)) == [3_602, 3_603]
    clock.is_jump_unconfirmed = True
    assert clock.present_ms(3_000_000) == 3_603_000, "a jump back is not followed"


def test_local_time_is_wall_clock_plus_median_offset() -> None:
    clock = NetworkClock()
    assert clock.local_ms(5_000_999) == 5_000
    clock.update([2_000_000, 4_000_000])
    assert clock.local_ms(5_000_000) == 7_000 == clock.median_ms(5_000_000)
    assert not clock.out_of_bounds


def test_clock_correction_is_capped_at_one_minute() -> None:
    clock = NetworkClock()
    for median_us, correction_us in (
        (MAX_CORRECTION_US, 60_000_000),
        (MAX_CORRECTION_US + 1, 60_000_000),
        (-MAX_CORRECTION_US - 1, -60_000_000),
    ):
        clock.update([median_us, median_us])
        assert clock.correction_us == correction_us
        assert clock.out_of_bounds == (median_us != correction_us)
        assert clock.median_us == median_us
    clock.update([])
    assert clock.correction_us == 0 and not clock.out_of_bounds


def test_logical_clock_advances_only_on_observing_a_later_timestamp() -> None:
    clock = LogicalClock()
    assert clock.next(10) == hlc_at(10) == clock.next(10)
    clock.observe(clock.next(10))
    assert clock.next(10) == hlc_at(10) + 1
    assert clock.next(3) == hlc_at(10) + 1
    assert clock.next(11) == hlc_at(11)
    clock.observe(hlc_at(2))
    assert clock.high_water == hlc_at(10)


def test_counter_overflows_into_milliseconds() -> None:
    clock = LogicalClock(hlc_at(10) + 65_535)
    assert clock.next(10) == hlc_at(11)


def test_clock_counts_as_linked_only_while_a_link_is_measured():
    clock = NetworkClock()
    assert not clock.is_linked
    clock.update([0])
    assert clock.is_linked
    clock.update([])
    assert not clock.is_linked
