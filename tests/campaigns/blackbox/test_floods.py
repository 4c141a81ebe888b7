"""A runaway bot does not stop the others or its own cancels, and the checks notice if it does."""

import pytest
from campaigns.blackbox.floods import (
    CANCELS_AT_ONCE,
    IS_NAMED,
    NETWORKS,
    STAYS_FINAL,
    Case,
    check_case,
)
from campaigns.blackbox.history import Violation
from support.edits import Edit, plant
from support.repetition import release_except

pytestmark = pytest.mark.long

CASES = {
    "batches": Case(NETWORKS[0], "batches"),
    "requotes": Case(NETWORKS[0], "requotes"),
    "two witnesses": Case(NETWORKS[-1], "requotes"),
    "two links of one line": Case(NETWORKS[-1], "requotes", 24_000, seed=20_618),
}


@pytest.mark.parametrize("name", release_except(CASES, "requotes"))
def test_others_trade_and_the_bot_can_cancel_during_its_flood(name):
    counts = check_case(CASES[name])
    assert counts["final orders beside a runaway bot"] > 10, counts
    assert counts["cancel_orders in a flood"], counts


@pytest.mark.release
@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        (Edit("Throttle.is_asked", ..., "return False"), STAYS_FINAL),
        (Edit("SealBackpressure._overcoming", ..., "return set()"), CANCELS_AT_ONCE),
        (Edit("FloodWatch._report", ..., "pass"), IS_NAMED),
    ],
)
def test_checks_detect_a_removed_rule(monkeypatch, bug, rule):
    plant(bug, monkeypatch)
    with pytest.raises(Violation, match=rule):
        check_case(CASES["batches"])
