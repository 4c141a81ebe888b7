"""Markets with the autopilot pass a few stories, and the judge finds a broken autopilot."""

import pytest
from campaigns.autopilot.campaign import play_story
from campaigns.blackbox.history import Violation
from compatibility.upgrade.conftest import history  # noqa: F401  (skips without 0.10's source)

from gossipbook.autopilot.pilot import Autopilot
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.link import Link

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(3, 13))
def test_story_ends_with_one_history_and_running_witnesses(seed):
    assert play_story(seed)["changes"]


@pytest.mark.parametrize("seed", [1267, 1453])
def test_successor_that_crashes_just_after_its_handover_resumes_alone(seed):
    assert play_story(seed)["recalls"]


def has_or_volunteers(link, flag, has=Link.has):
    return flag is Capability.VOLUNTEER or has(link, flag)


SABOTAGES = {
    "clean stops leave no volunteer": (Autopilot, "is_needed", False),
    "any witness can list": (Autopilot, "_second_listings", lambda _: None),
    "only volunteers are promoted": (Link, "has", has_or_volunteers),
}


@pytest.mark.soak
@pytest.mark.parametrize("rule", SABOTAGES)
def test_sabotage_is_found(rule, monkeypatch):
    monkeypatch.setattr(*SABOTAGES[rule])
    for seed in range(40):
        try:
            play_story(seed, size=3)
        except Violation as violation:
            if violation.rule.startswith(rule):
                return
    pytest.fail("no story has broken the rule")
