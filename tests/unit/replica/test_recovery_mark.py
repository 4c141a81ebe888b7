"""The values of ``votes_from`` that mark a lost store. They are stored data, so they are frozen."""

import pytest

from gossipbook.replica.recovery_mark import (
    RecoveryMark,
    Stage,
    ends_recovery,
    has_seal_claim,
    is_marked_lost,
    with_seal_claim,
    without_mark,
)

NEVER = 0x4000_0000_0000_0000
SEARCHING = 0x3FFF_FFFF_0000_0000
FETCHING = 0x3FFF_FFFE_0000_0000
SETTLING = 0x3FFF_FFFD_0000_0000
CONFIRMED = 0x3FFF_FFFC_0000_0000
LOWEST_MARK = 0x3FFF_FFEC_0000_0000  # FETCHING, in generation 16


@pytest.mark.parametrize(
    ("value", "mark", "is_lost"),
    [
        (SEARCHING, RecoveryMark(Stage.SEARCHING), True),
        (SEARCHING + 43_500, RecoveryMark(Stage.SEARCHING, 43_500_000), True),
        (FETCHING + 700, RecoveryMark(Stage.FETCHING, proven_length=700), True),
        (SETTLING + 1, RecoveryMark(Stage.SETTLING, 1_000), True),
        (CONFIRMED, RecoveryMark(Stage.CONFIRMED), False),
    ],
)
def test_mark_has_its_frozen_value(value, mark, is_lost):
    assert (mark.encode(), RecoveryMark.decode(value)) == (value, mark)
    assert (is_marked_lost(value), without_mark(value)) == (is_lost, NEVER)
    claimed = value + 0x8000_0000
    assert (with_seal_claim(value, True), with_seal_claim(claimed, False)) == (claimed, value)
    assert has_seal_claim(claimed) and not has_seal_claim(value)
    assert RecoveryMark.decode(claimed) == mark


@pytest.mark.parametrize("value", [1, 2**40, LOWEST_MARK - 1, NEVER, NEVER + 1, NEVER + 2])
def test_values_of_earlier_releases_are_no_marks(value):
    assert RecoveryMark.decode(value) is None and without_mark(value) == value
    assert with_seal_claim(value, True) == value and not has_seal_claim(value)


@pytest.mark.parametrize("generation", [1, 16])
def test_length_in_a_later_log_survives_a_restart(generation):
    mark = RecoveryMark(Stage.FETCHING, proven_length=generation * 2**48 + 7)
    value = 2**62 - (4 + generation) * 2**32 + 7
    assert mark.encode() == value and RecoveryMark.decode(value) == mark


def test_longest_wait_stays_in_its_stage():
    assert RecoveryMark(Stage.SEARCHING, 2**70).encode() == SEARCHING + 0x7FFF_FFFF


def test_only_a_confirmation_or_a_record_of_votes_ends_a_recovery():
    values = [7, CONFIRMED, SETTLING, SEARCHING, NEVER, NEVER + 2]
    ends = {(old, new) for old in values for new in values if ends_recovery(before=old, after=new)}
    assert ends == {(old, new) for old in (SEARCHING, SETTLING) for new in (7, CONFIRMED)}
