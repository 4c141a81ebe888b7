"""Log ids and entry numbers convert into each other, and no two entries of a key share a number."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.log.ids import (
    FIRST_CLOSING_NUMBER,
    FIRST_FURTHER_NUMBER,
    MAX_FURTHER_LENGTH,
    count_before,
    further_log,
    is_first_log,
    is_log_id,
    is_same_log,
    key_of_log,
    located,
    numbered,
)

KEY = bytes(range(32))
LOGS = st.just(KEY) | st.builds(
    further_log, st.just(KEY), count=st.integers(0, 1 << 20), random=st.binary(max_size=8)
)
SEQS = st.integers(0, MAX_FURTHER_LENGTH)


def tagged(tag):
    return tag.to_bytes(6, "little") + KEY


def test_first_log_is_named_by_its_key_and_numbered_by_its_seqs():
    assert numbered(KEY, 7) == located(KEY, 7) == (KEY, 7)
    assert is_first_log(KEY) and key_of_log(KEY) == KEY and count_before(7) == 7


def test_further_log_has_a_frozen_id_and_frozen_numbers():
    log = further_log(KEY, count=3, random=b"\x01\x02")
    assert log == bytes.fromhex("020100300010") + KEY
    assert numbered(log, 5) == (KEY, 2**62 + 3 * 2**46 + 0x0102 * 2**18 + 5)
    assert not is_first_log(log) and key_of_log(log) == KEY
    assert count_before(numbered(log, 5)[1]) == 8


@given(LOGS, SEQS, LOGS, SEQS)
def test_number_names_one_entry(log, seq, other, other_seq):
    (_, number), (_, other_number) = numbered(log, seq), numbered(other, other_seq)
    assert is_log_id(log) and located(KEY, number) == (log, seq)
    assert is_same_log(number, other_number) == (log == other)


def test_long_first_log_is_one_log():
    assert is_same_log(0, FIRST_FURTHER_NUMBER - 1)
    assert not is_same_log(FIRST_FURTHER_NUMBER - 1, FIRST_FURTHER_NUMBER)


@pytest.mark.parametrize("draw", [2**28 - 2, 2**28 - 1, 2**64 - 1])
def test_no_further_log_has_the_numbers_of_closing_cancels(draw):
    log = further_log(KEY, count=2**16 - 1, random=draw.to_bytes(8))
    assert is_log_id(log) and numbered(log, MAX_FURTHER_LENGTH)[1] < FIRST_CLOSING_NUMBER
    assert located(KEY, FIRST_CLOSING_NUMBER) == (KEY, FIRST_CLOSING_NUMBER)


def test_only_tags_in_range_name_logs():
    assert is_log_id(tagged(2**44)) and is_log_id(tagged(2**45 - 2))
    assert not any(map(is_log_id, map(tagged, (0, 2**44 - 1, 2**45 - 1, 2**45, 2**48 - 1))))
    assert not any(is_log_id(bytes([16]) * size) for size in (0, 31, 33, 37, 39))
