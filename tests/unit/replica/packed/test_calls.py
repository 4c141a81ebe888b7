"""The index of packed client ids finds the entry of each."""

from types import SimpleNamespace

from gossipbook.replica.packed.calls import PackedCalls

KEY = b"k" * 32


def add(calls, *ids_by_seq, log=KEY):
    calls.add(
        SimpleNamespace(author=log, seq=seq, client_ids=ids) for seq, ids in enumerate(ids_by_seq)
    )
    return calls


def numbers(client_id, *ids_by_seq):
    return [*add(PackedCalls(), *ids_by_seq).numbers_of(client_id)]


def test_ids_are_found_in_any_order():
    ids = (9, 9), (), (0, 4, 7), (2,)
    assert [numbers(client_id, *ids) for client_id in (9, 4, 7, 2)] == [[0], [2], [2], [3]]
    assert [numbers(client_id, *ids) for client_id in (0, 3, 10)] == [[]] * 3
    assert add(PackedCalls(), *ids).highest_id == 9


def test_repeated_id_gives_its_last_entry_first():
    assert numbers(5, (5,), (6,), (5,)) == [2, 0]


def test_id_is_found_in_each_log_also_after_a_summary():
    calls = add(PackedCalls(), (5,), (6,))
    add(calls, (), (), (6,), log=(2**44).to_bytes(6, "little") + KEY)
    assert [*PackedCalls.of_fields(calls.fields()).numbers_of(6)] == [2**62 + 2, 1]


def test_bytes_that_span_two_ids_are_no_match():
    spanned = 1 << 8  # the last seven bytes of 1, and the first of 512
    assert numbers(spanned, (1,), (512,)) == []
    assert numbers(spanned, (spanned,), (1,), (512,)) == [0]
