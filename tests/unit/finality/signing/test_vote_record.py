"""The vote record: which keys are recovering, and what ends that."""

import pytest
from support.lies import Club

from gossipbook.replica.recovery_mark import LAST_WORD_SIGNED


@pytest.mark.parametrize(
    ("witnesses", "index", "expected"),
    [(1, 0, (True, True)), (2, 0, (True, False)), (1, 1, (False, False))],
    ids=["sole witness", "one of two witnesses", "guest"],
)
def test_any_witness_recovers_but_only_a_sole_one_recovers_alone(witnesses, index, expected):
    record = Club(2, witnesses=witnesses).peers[index].running.finality.vote_record
    record.distrust_store()
    assert (record.is_recovering, record.is_recovering_alone) == expected


def test_first_safe_seal_ends_the_recovery_before_votes_resume():
    record = Club(2, witnesses=2).peers[0].running.finality.vote_record
    record.distrust_store()
    assert record.is_store_refuted
    record.vote_from(5)
    assert record.has_lost_votes and not (record.is_recovering or record.is_store_refuted)


def test_last_word_is_never_taken_back():
    record = Club(2, witnesses=2).peers[0].running.finality.vote_record
    record.vote_from(LAST_WORD_SIGNED)
    record.distrust_store()
    record.vote_from(1)
    assert record.votes_from == LAST_WORD_SIGNED
