"""A sample of the stories, and those that once failed."""

import re
from itertools import takewhile

import pytest
from campaigns.folders.campaign import play
from campaigns.folders.conflicts import ALL_LOST, EXCEPTIONS
from campaigns.folders.steps import HAND_OVERS, OF_ANY_MEMBER, Story, draw_story, short_stories
from support.programs import ROOT
from support.repetition import release_except, repeated

SHORT = short_stories()

REGRESSIONS = [
    "3 guests, seed 7: lose_store bob, lose_store cat, lose_store ann, away dan",
    (
        "1 guests, seed 261129461409: old_store ann, lose_store bob, restore_backup bob, "
        "lose_store bob, start bob"
    ),
    (
        "1 guests, seed 146: stop bob, join eve, replace, stop eve, lose_store ann, start bob, "
        "start ann, start eve"
    ),
    (
        "2 guests, seed 87422317720: old_store ann, start ann, stop bob, copy ann, "
        "start_copy ann, stop ann, start_copy ann"
    ),
    "2 guests, seed 87422317188: replace, old_store bob, copy bob, clock bob, start bob",
    "2 guests, seed 7: start cat, copy ann, stop ann, start_copy ann, start ann",
    (
        "1 guests, seed 137: stop bob, join eve, stop eve, old_store ann, start bob, start ann, "
        "stop ann, start eve, wait"
    ),
    (
        "1 guests, seed 956008099238: demote, replace, restore_backup ann, restore_backup ann, "
        "restore_backup ann, restore_backup ann"
    ),
    "2 guests, seed 830054: replace, lose_folder bob, start bob, clock bob",
    (
        "3 guests, seed 830524: join eve, replace, lose_folder bob, lose_folder ann, stop eve, "
        "lose_folder dan"
    ),
    (
        "3 guests, seed 830612: stop bob, stop cat, join eve, stop eve, lose_folder ann, "
        "restore_backup ann, start dan, start ann, wait, stop ann, start eve"
    ),
    (
        "2 guests, seed 830621: stop bob, join eve, stop eve, lose_folder ann, start cat, "
        "start ann, copy cat, start eve, wait"
    ),
    (
        "1 guests, seed 638790832162: stop bob, join eve, demote, stop eve, lose_folder ann, "
        "start bob, start ann, start eve, wait"
    ),
    (
        "3 guests, seed 394784783255: replace, stop cat, lose_folder bob, lose_folder ann, "
        "restore_backup ann, start dan, start ann, stop dan, start bob, wait"
    ),
    (
        "3 guests, seed 368146664239: join eve, stop bob, stop cat, stop eve, chown ann, "
        "lose_folder ann, restore_backup ann, chown ann, start cat, start dan, start bob, "
        "chown ann, start ann, demote, wait, start eve"
    ),
    (
        "1 guests, seed 368146664298: stop bob, join eve, stop eve, lose_folder ann, "
        "restore_backup ann, start bob, start ann, wait, chown ann, start eve"
    ),
    "1 guests, seed 1: copy bob, start_copy bob, replace, stop bob, stop bob, start_copy bob",
    (
        "1 guests, seed 1: copy bob, start_copy bob, replace, stop bob, lose_folder bob, "
        "start_copy bob"
    ),
    (
        "1 guests, seed 1001: by_path, crash ann, lose_folder bob, copy ann, old_store ann, "
        "start bob, chown ann"
    ),
    (  # Only a plain store's watermark knows of the last seals.
        "3 guests, seed 260239668034: by_path, replace, replace, restore_backup cat, start cat, "
        "lose_store bob, join eve, old_store cat"
    ),
    # Nobody can confirm the copy's log. In the second story, it also lacks a record of its votes.
    "1 guests, seed 0: copy bob, start_copy bob, replace",
    "1 guests, seed 2: copy bob, start_copy bob, replace",
]
"""The newest come last, and CI plays only those."""


@pytest.mark.long
@pytest.mark.parametrize(
    "story",
    [*repeated(SHORT[::1205], in_ci=2), *repeated([*map(draw_story, range(3))], in_ci=1)],
    ids=str,
)
def test_story_loses_no_final_trade_and_the_market_resumes(story):
    assert play(story)["steps"] == len(story.steps)


@pytest.mark.long
@pytest.mark.parametrize("text", release_except(REGRESSIONS, *REGRESSIONS[-3:]))
def test_story_that_once_failed(text):
    assert play(Story.parse(text))["steps"]


def test_short_stories_have_every_step_and_can_be_replayed():
    actions = {step.action for story in SHORT for step in story.steps}
    assert actions == {*OF_ANY_MEMBER, *HAND_OVERS, "away", "join"}
    assert len({story.steps for story in SHORT}) == len(SHORT) == 6_005
    assert all(Story.parse(str(story)) == story for story in SHORT)


def test_recovery_page_states_each_exception():
    text = (ROOT / "docs/operations/recovery.md").read_text("utf-8")
    lines = takewhile(bool, text[text.index("| exception |") :].splitlines()[2:])
    assert [re.split(r" ?\| ", line)[1] for line in lines] == [*EXCEPTIONS, ALL_LOST]
