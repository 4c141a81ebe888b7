"""All witnesses of a unanimous quorum lose their stores, while a member holds the final seals."""

import pytest
from campaigns.simulated.lost_quorums import FAR, Story, play
from support.repetition import release_except

STORIES = {
    "two witnesses": Story(),
    "three witnesses": Story(founders=3, line=FAR),
    "the member reaches only one": Story(reaches_all=False),
    "the other one needs state sync": Story(reaches_all=False, checkpoint_every=200),
    "the member has become a witness": Story(is_promoted=True),
    "the genesis does not list it": Story(is_promoted=True, is_listed=False),
    "the witnesses restart": Story(mishaps=("all restart", "one restarts")),
    "they restart without the member": Story(mishaps=("all restart without the member",)),
    "the member restarts": Story(mishaps=("the member restarts",)),
}


@pytest.mark.long
@pytest.mark.parametrize("name", release_except(STORIES, "two witnesses"))
def test_witnesses_fetch_the_final_seals_before_they_vote(name):
    play(STORIES[name])
