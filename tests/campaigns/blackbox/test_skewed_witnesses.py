"""Witnesses whose clocks are seconds apart keep one time, and the guarantees."""

import pytest
from campaigns.blackbox.governance import Governance
from campaigns.blackbox.run import case_of, check_case, play_skewed_cases
from support.edits import Edit, plant

import gossipbook as gb

pytestmark = pytest.mark.long

TIED = case_of(peers=4, witnesses=4, governance=Governance(witness_clocks_s=(-3, -3, 3, 3)))


def test_witnesses_agree_on_a_time_between_their_clocks():
    assert check_case(TIED)["clock steps at several witnesses"]


@pytest.mark.release
def test_witnesses_that_keep_their_own_estimates_are_found(monkeypatch):
    plant(Edit("WitnessClockSync._agreed_offset_us", ..., "return None"), monkeypatch)
    with pytest.raises(gb.NotConverged, match="stalled"):
        check_case(TIED)


@pytest.mark.release
def test_guarantees_hold_under_faults_while_the_clocks_are_apart():
    counts = play_skewed_cases(1, size=3, shrink=0)
    assert counts["trades"] and counts["ClockOffset"] >= 2 * counts["schedules"], counts
