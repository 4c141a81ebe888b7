"""The reported and the presumed length of a linked peer's log."""

from itertools import product

import pytest

from gossipbook.gossip.overlay.remote_log import remote_log


def test_presumption_raises_only_the_presumed_length():
    assert remote_log(3, 3).presuming(5) == (3, 5, False)
    assert remote_log(3, 5).presuming(4) == (3, 5, False)


@pytest.mark.parametrize(("own_length", "reported"), [(1, 1), (4, 3), (6, 3)])
def test_discarding_leaves_no_claim_beyond_our_own_copy(own_length, reported):
    assert remote_log(3, 5).discarding(own_length) == (reported, own_length, True)


def test_presumption_does_not_renew_a_discarded_claim():
    assert remote_log(3, 3).discarding(1).presuming(3) == (1, 3, True)


def test_no_event_leaves_the_presumed_length_below_the_reported_one():
    for reported, lead, length in product(range(4), repeat=3):
        before = remote_log(reported, reported + lead)
        for after in (before.presuming(length), before.discarding(length)):
            assert after.reported <= min(after.presumed, before.reported)


def test_record_that_breaks_the_invariant_is_refused():
    with pytest.raises(AssertionError, match="2 entries are reported, 1 presumed"):
        remote_log(2, 1)


def test_equal_records_share_their_memory():
    assert remote_log(1, 1).presuming(700) is remote_log(1, 2).presuming(700)
