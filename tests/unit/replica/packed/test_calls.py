"""The index of packed client ids finds the entry of each."""

from types import SimpleNamespace

from gossipbook.replica.packed.calls import PackedCalls


def index_of(*ids_by_seq):
    calls = PackedCalls()
    calls.add(SimpleNamespace(seq=seq, client_ids=ids) for seq, ids in enumerate(ids_by_seq))
    return calls


def test_ids_are_found_in_any_order():
    calls = index_of((9, 9), (), (0, 4, 7), (2,))
    assert [calls.seq_of(client_id) for client_id in (9, 4, 7, 2)] == [0, 2, 2, 3]
    assert [calls.seq_of(client_id) for client_id in (0, 3, 10)] == [None] * 3
    assert (calls.length, calls.highest_id) == (4, 9)


def test_repeated_id_gives_its_last_entry():
    assert index_of((5,), (6,), (5,)).seq_of(5) == 2


def test_bytes_that_span_two_ids_are_no_match():
    spanned = 1 << 8  # the last seven bytes of 1, and the first of 512
    assert index_of((1,), (512,)).seq_of(spanned) is None
    assert index_of((spanned,), (1,), (512,)).seq_of(spanned) == 0
