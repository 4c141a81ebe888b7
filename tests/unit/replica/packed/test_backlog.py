"""A backlog is read in merge order, and what comes too late is left for the next replay."""

from reference.authors import at, buy

from gossipbook.replica.packed.backlog import Backlog, BacklogReader
from gossipbook.replica.packed.rows import END, START

A, B = b"a" * 32, b"b" * 32


def rows(author, *times_ms, first_seq=0, size=1):
    return [
        (at(time_ms), (author, seq, index), buy(1))
        for seq, time_ms in enumerate(times_ms, first_seq)
        for index in range(size)
    ]


def reading(*runs, spare_count=99):
    backlog = Backlog(2)
    for run in runs:
        backlog.add(run)
    reader = BacklogReader(backlog, spare_count)
    reader.admit(START)
    return backlog, reader


def test_mark_is_the_lowest_added_or_void_key():
    backlog = Backlog(2)
    assert backlog.mark is None
    backlog.add(rows(A, 30, 40))
    assert backlog.mark == (at(30), A, 0)
    backlog.void((at(20), B, 5))
    backlog.void((at(25), B, 6))
    assert backlog.mark == backlog.voids[B] == (at(20), B, 5)


def test_reader_merges_the_authors_up_to_a_key():
    of_a, of_b = rows(A, 1, 3, 5, 7, 9), rows(B, 2, 3, 8)
    _, reader = reading(of_b, of_a)
    assert reader.take((at(3), A, 1), 99) == ([of_a[0], of_b[0], of_a[1]], True)
    assert reader.remaining_count == 5
    assert reader.take(END, 99) == ([of_b[1], of_a[2], of_a[3], of_b[2], of_a[4]], True)


def test_limit_never_divides_an_entry():
    batches = rows(A, 1, 2, size=3)
    _, reader = reading(batches)
    assert reader.take(END, 1) == (batches[:3], False)


def test_rows_that_arrive_ahead_of_the_cursor_are_read_too():
    backlog, reader = reading(rows(A, 10))
    reader.take(END, 99)
    backlog.add(rows(B, 11))
    reader.admit((at(10), A, 0))
    assert reader.take(END, 99) == (rows(B, 11), True)
    assert reader.rest().mark is None


def test_rows_beyond_the_spare_count_are_left_for_the_next_replay():
    backlog, reader = reading(rows(A, 10), spare_count=2)
    backlog.add(rows(B, 11, 12, 13, 14))
    reader.admit(START)
    assert reader.take(END, 99) == (rows(A, 10) + rows(B, 11, 12), True)
    assert reader.rest().first_seqs == {B: 2}


def test_rows_behind_the_cursor_are_left_with_all_their_successors():
    backlog, reader = reading(rows(A, 10))
    reader.take(END, 99)
    backlog.add(rows(B, 5))
    backlog.add(rows(B, 50, first_seq=1))
    reader.admit((at(10), A, 0))
    assert reader.take(END, 99) == ([], True)
    following = BacklogReader(reader.rest())
    following.admit(START)
    assert following.take(END, 99) == (rows(B, 5, 50), True)


def test_fork_during_a_read_is_left_for_the_next_replay():
    backlog, reader = reading(rows(A, 10))
    backlog.void((at(3), B, 0))
    assert not reader.voids
    assert reader.rest().voids == {B: (at(3), B, 0)}
