"""Schedules with long histories pass, and find the bugs that only such histories show."""

import pytest
from campaigns.blackbox.history import Violation
from campaigns.blackbox.run import check_cases, long_cases
from support.edits import Edit, plant
from support.repetition import repeated

pytestmark = pytest.mark.long


def play(*, witnesses, draws):
    drawn = long_cases(networks=[(max(3, witnesses), witnesses, None)])
    return check_cases(drawn, draws=draws, draw_seed=1, shrinks=False)


@pytest.mark.release
@pytest.mark.parametrize(("witnesses", "draws"), repeated([(4, 3), (0, 6)], in_ci=1))
def test_guarantees_hold_after_long_partitions_and_wrong_clocks(witnesses, draws):
    counts = play(witnesses=witnesses, draws=draws)
    assert counts["trades"] and counts["reads before replays"], counts


@pytest.mark.release
def test_own_order_that_waits_for_a_replay_is_found(monkeypatch):
    plant(Edit("Deferrals.prompt_authors", ..., "return []"), monkeypatch)
    with pytest.raises(Violation, match="reads its own writes"):
        play(witnesses=0, draws=20)


@pytest.mark.release
def test_digest_of_the_wrong_second_is_found(monkeypatch):
    plant(Edit("SecondDigests.record", "else:", "elif False:"), monkeypatch)
    with pytest.raises(Violation, match="reports no divergence"):
        play(witnesses=0, draws=60)
