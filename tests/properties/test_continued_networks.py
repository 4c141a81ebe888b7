"""A network that has ended goes on as another, with all that anybody was told is final."""

from __future__ import annotations

from collections import Counter

import pytest
from twins.last_words import play_with_last_words
from twins.listing_stories import play_listing_story
from twins.repetition import repeated


@pytest.mark.long
@pytest.mark.parametrize("first", repeated(range(0, 30, 3)))
def test_any_witnesses_that_are_in_each_quorum_can_continue_the_network(first: int) -> None:
    assert sum(play_with_last_words(seed) for seed in range(first, first + 3)) > 50


@pytest.mark.long
@pytest.mark.parametrize("first", repeated(range(0, 60, 6)))
def test_whatever_fails_while_markets_are_listed_each_order_rests_once(first: int) -> None:
    tally: Counter[str] = Counter()
    for seed in range(first, first + 6):
        tally += play_listing_story(seed)
    assert tally["listed"] > 3, tally


def test_a_peer_that_had_just_started_keeps_the_addresses_that_it_was_told() -> None:
    assert play_listing_story(182)["listed"] == 3


def test_what_was_to_be_signed_again_waits_for_the_network_after_the_next() -> None:
    assert play_listing_story(386)["left behind"] == 1
