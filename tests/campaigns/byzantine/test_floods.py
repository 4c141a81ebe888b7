"""No liar stops an honest heavy author or slows it below the least rate, and the runs notice it."""

from dataclasses import replace

import pytest
from campaigns.byzantine.case import HOST, TRADER, Case, Rule, World
from campaigns.byzantine.drawing import FALSE_REQUEST, SLOW_PONGS, draw_case
from campaigns.byzantine.floods import CHECKPOINT_EVERY_IN_FLOOD
from campaigns.byzantine.oracles import Violation
from campaigns.byzantine.scenario import play
from support.edits import Edit, plant
from support.library_bugs import ANYBODY_THROTTLES
from support.repetition import release_except

FLOODED = World(heavy_author=TRADER, checkpoint_every=CHECKPOINT_EVERY_IN_FLOOD)
NO_PONGS = Rule("Pong", "withhold", since="change")
"""The liar's other frames still arrive, so it seems congested in every second of the flood."""
ASKED = "floods with a false request to slow down"
IGNORED = "floods in which the liar ignores the host"
THROTTLED = "floods with a throttled honest author"


def with_guests(*rules, heavy_author=TRADER, liar_floods=False):
    world = replace(FLOODED, heavy_author=heavy_author, liar_floods=liar_floods)
    return Case(1, replace(world, liar="member", has_guests=True), rules)


CASES = {
    "guest ignores the flag": (with_guests(liar_floods=True), {IGNORED, THROTTLED}),
    "guest sets the flag": (with_guests(FALSE_REQUEST), {ASKED}),
    "guest sets the flag for the host": (with_guests(FALSE_REQUEST, heavy_author=HOST), {ASKED}),
    "guest delays its pongs": (replace(with_guests(SLOW_PONGS), seed=2), {THROTTLED}),
    "guest withholds its pongs": (with_guests(NO_PONGS), {THROTTLED}),
    "one of four witnesses does all that": (
        Case(1, replace(FLOODED, liar_floods=True), (FALSE_REQUEST, SLOW_PONGS)),
        {ASKED},
    ),
}
"""Each with what must happen in it."""


@pytest.mark.long
@pytest.mark.parametrize("name", release_except(CASES, "guest ignores the flag"))
def test_honest_author_keeps_its_rate(name):
    case, expected = CASES[name]
    outcome = play(case)
    outcome.check()
    assert outcome.is_complete
    assert {ASKED, IGNORED, THROTTLED} & outcome.tally.keys() == expected


@pytest.mark.long
@pytest.mark.release
def test_run_fails_if_the_flag_of_a_guest_is_heeded(monkeypatch):
    plant(ANYBODY_THROTTLES, monkeypatch)
    with pytest.raises(Violation, match=r"^rate: .* no sole witness has asked"):
        play(with_guests(FALSE_REQUEST)).check()


@pytest.mark.long
@pytest.mark.release
def test_run_fails_without_a_least_rate(monkeypatch):
    plant(Edit("fair_share.MIN_BYTES_PER_S", ..., "1"), monkeypatch)
    with pytest.raises(Violation, match=r"^rate: .* bytes"):
        play(with_guests(NO_PONGS)).check()


def test_draws_have_each_lie_about_floods_with_one_witness_and_with_four():
    cases = [case for case in map(draw_case, range(300)) if case.world.heavy_author is not None]
    for has_guests in (True, False):
        drawn = [case for case in cases if case.world.has_guests == has_guests]
        assert any(case.world.liar_floods for case in drawn)
        assert {FALSE_REQUEST, SLOW_PONGS} <= {rule for case in drawn for rule in case.rules}
