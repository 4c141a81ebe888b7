"""Continuing a network from a new genesis preserves everything that any peer reported as final."""

from collections import Counter

import pytest
from campaigns.simulated.continued_repeats import play_continuation, play_labelled_continuation
from campaigns.simulated.last_words import play_with_last_words
from campaigns.simulated.listings import play_listing_scenario


@pytest.mark.long
@pytest.mark.soak
def test_witnesses_that_overlap_every_quorum_can_continue_the_network() -> None:
    assert sum(play_with_last_words(seed)["groups"] for seed in range(3, 6)) > 50


@pytest.mark.long
@pytest.mark.release
def test_state_is_preserved_across_listings_and_a_continuation() -> None:
    tally: Counter[str] = Counter()
    maker_cannot_sign_at_first = 987_894_261_825, 17_279_838_478
    for seed in (*range(6), *maker_cannot_sign_at_first):
        tally += play_listing_scenario(seed)
    assert tally["listed"] > 12 and tally["late orders seen"] and tally["late orders unseen"], tally
    assert tally["late follower of a sole witness"], tally
    assert 0 < tally["patient trades"] < tally["patient orders"], tally


@pytest.mark.long
def test_job_that_runs_again_leaves_the_book_of_a_network_that_was_never_continued() -> None:
    tally = sum(map(play_continuation, range(60)), Counter())
    assert tally["repeats"] > 100 and tally["unsent"] > 100, tally


@pytest.mark.long
def test_job_that_runs_again_with_other_labels_keeps_each_order() -> None:
    tally = sum(map(play_labelled_continuation, range(10)), Counter())
    assert tally["repeats"] and tally["unsent"], tally
