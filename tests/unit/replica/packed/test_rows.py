"""Rows survive packing, sort in merge order, and split only between entries."""

import pytest
from reference.authors import at, buy, sell
from support.flipped_bits import count_refused

from gossipbook.book.payload import MAX_COMMANDS, Cancellation, Replacement
from gossipbook.replica.market import CorruptHistory
from gossipbook.replica.packed.rows import (
    count_through,
    pack_rows,
    pack_run,
    split,
    unpack_rows,
    unpack_run,
)

A, B = b"a" * 32, b"b" * 32
ROWS = [
    (at(0), (B, 0, 0), buy(1 << 40, 1 << 40)),
    (at(0), (B, 0, MAX_COMMANDS - 1), Cancellation(0, 7, 3)),
    (at(0, 1), (A, (1 << 32) - 1, 0), Replacement(0, 1, 2, 3, 4, 5, 6)),
    (at(9_000), (B, 1, 0), sell(5)),
]


def entry_rows(*sizes):
    return [
        (at(seq), (A, seq, index), buy(1))
        for seq, size in enumerate(sizes)
        for index in range(size)
    ]


def test_rows_keep_their_values_and_kinds():
    unpacked = unpack_rows(pack_rows(ROWS, {A: 0, B: 1}), [A, B])
    assert unpacked == ROWS
    assert [type(row[2]) for row in unpacked] == [type(row[2]) for row in ROWS]


def test_run_of_one_key_keeps_its_values_and_kinds():
    rows = [(hlc, (A, seq, index), command) for hlc, (_, seq, index), command in ROWS]
    unpacked = unpack_run(pack_run(rows), author=A)
    assert unpacked == rows
    assert [type(row[2]) for row in unpacked] == [type(row[2]) for row in rows]


def test_flipped_bit_is_refused_or_changes_nothing():
    def read(data):
        assert unpack_rows(data, [A, B]) == ROWS

    data = pack_rows(ROWS, {A: 0, B: 1})
    assert count_refused(read, data, CorruptHistory) > 7 * len(data)


def test_count_includes_every_command_of_the_entry():
    assert count_through(ROWS, (at(0), A, 0)) == 0
    assert count_through(ROWS, (at(0), B, 0)) == 2
    assert count_through(ROWS, (at(9_000), B, 1)) == 4


@pytest.mark.parametrize(
    ("entry_sizes", "expected"),
    [((), []), ((1,), [1]), ((1,) * 5, [5]), ((1,) * 7, [4, 3]), ((1, 7, 1), [8, 1])],
)
def test_split_makes_even_pieces_of_whole_entries(entry_sizes, expected):
    rows = entry_rows(*entry_sizes)
    pieces = [*split(rows, 3)]
    assert [len(piece) for piece in pieces] == expected
    assert [row for piece in pieces for row in piece] == rows
