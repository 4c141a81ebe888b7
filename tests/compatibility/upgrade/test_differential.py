"""Programs have the results of the two previous releases (`campaigns/differential`)."""

import pytest
from campaigns.differential import campaign
from campaigns.differential.campaign import ChangedResult, check_program, compare
from campaigns.differential.corrections import Correction
from campaigns.differential.player import play
from campaigns.differential.programs import draw_program
from compatibility.upgrade.mixed_network import RELEASE_0_8, RELEASE_0_14

EXTENSION_SEED = 0
"""An order follows an extension of the hours."""
OVERTIME_SEED = 44
"""The guest hears of overtime only after an outage."""
BAN_SEED = 13
BILLS_SEED = 9
"""The guest bills rounds that the host halts and quickly reopens."""


@pytest.mark.long
@pytest.mark.parametrize("seed", [EXTENSION_SEED, OVERTIME_SEED, BAN_SEED])
def test_program_has_the_results_of_both_releases(seed, package_of):
    assert check_program(draw_program(seed), package_of)["equal results"] > 100


@pytest.mark.long
def test_shifted_bills_of_0_8_pass_only_as_an_announced_correction(package_of, monkeypatch):
    program = draw_program(BILLS_SEED)
    correct, shifted = (play(program, package_of(commit)) for commit in (RELEASE_0_14, RELEASE_0_8))

    def is_bill(difference):
        return difference.place.name == "bill"

    def compare_with(announcement):
        correction = Correction(("0.8",), announcement, is_bill, changes_state=True)
        monkeypatch.setattr(campaign, "CORRECTIONS", [correction])
        return compare(program, "0.8", old=shifted, new=correct)

    assert compare_with("a bill could include the next round")["is_bill in 0.8"]
    with pytest.raises(ChangedResult, match="name='bill'"):
        compare_with("a sentence that the changelog lacks")
