"""A bot that keeps blocking its loop gets current answers, and the checks notice if it does not."""

from collections import Counter

import pytest
from campaigns.blackbox.history import Violation
from campaigns.blackbox.pauses import (
    IS_CURRENT,
    NETWORKS,
    RETURNS,
    Case,
    check_case,
    play_pauses,
)
from support.edits import Edit, plant
from support.repetition import distinct

pytestmark = pytest.mark.long


@pytest.mark.parametrize("role", distinct([*NETWORKS], in_ci=1))
def test_pausing_bot_gets_current_answers(role):
    counts = check_case(Case(NETWORKS[role][0]))
    assert counts["bills of a pausing bot with trades"], counts
    assert counts["pauses of the bot"] > 8, counts


def test_bot_that_reads_its_book_during_pauses_gets_current_answers():
    case = Case(NETWORKS["guest"][0], latency_s=(0.03, 0.03), pauses_s=(3, 9), reads=True)
    assert check_case(case)["pauses of the bot"] > 4


@pytest.mark.release
def test_each_call_outlasts_a_pause_in_drawn_cases():
    calls = "wait_until_caught_up", "wait_until_closed", "bill", "approve"
    counts = Counter()
    for seed in range(5):  # a seed may miss a call
        if not all(counts[f"{call} across pauses"] for call in calls):
            counts += play_pauses(seed)
    assert all(counts[f"{call} across pauses"] for call in calls), counts


def test_link_that_a_long_pause_has_cost_does_not_end_a_wait():
    pauses_s = 3, 3, 3, 3, 3, 9
    check_case(Case(NETWORKS["guest"][0], (0.005, 0.05), pauses_s, reads=True, seed=25483))


@pytest.mark.release
@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        (Edit("peer.Peer.wait_until_caught_up", ..., "await trio.sleep_forever()"), RETURNS),
        (Edit("peer.Peer.wait_until_caught_up", ..., "pass"), IS_CURRENT),
        (Edit("peer.Peer.wait_until_closed", ..., "pass"), IS_CURRENT),
    ],
)
def test_checks_detect_a_call_that_hangs_or_is_stale(monkeypatch, bug, rule):
    plant(bug, monkeypatch)
    with pytest.raises(Violation, match=rule):
        for seed in range(5):  # a stale answer needs a call that runs before the frames are read
            check_case(Case(NETWORKS["guest"][0], seed=seed))
