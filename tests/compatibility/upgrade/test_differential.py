"""Programs have the results of the previous release (`campaigns/differential`)."""

import pytest
from campaigns.differential import campaign
from campaigns.differential.campaign import ChangedResult, check_program, compare
from campaigns.differential.corrections import Correction
from campaigns.differential.player import play
from campaigns.differential.programs import draw_program
from compatibility.previous import PREVIOUS_RELEASE
from support.repetition import distinct

RELEASE = PREVIOUS_RELEASE
EXTENSION_SEED = 0
"""An order follows an extension of the hours."""
OVERTIME_SEED = 44
"""The guest hears of overtime only after an outage."""
BAN_SEED = 13
"""The host also halts a market after her restart, before the guest has linked."""
RETURN_SEED = 914819
"""The guest links to the restarted host, who at once gives overtime and orders."""


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", distinct([EXTENSION_SEED, OVERTIME_SEED, BAN_SEED, RETURN_SEED], in_ci=1)
)
def test_program_has_the_results_of_the_previous_release(seed, old):
    assert check_program(draw_program(seed), old)["equal results"] > 100


@pytest.mark.long
def test_changed_result_passes_only_as_an_announced_correction(old, monkeypatch):
    program = draw_program(BAN_SEED)
    results = play(program, old)
    changed = next(iter(results))

    def is_first(difference):
        return difference.place == changed

    def compare_with(announcement):
        monkeypatch.setattr(campaign, "CORRECTIONS", [Correction(announcement, is_first)])
        return compare(program, old=results, new=results | {changed: "another result"})

    assert compare_with("Each release opens the stored data")["is_first"] == 1
    for announcement in "a sentence that the changelog lacks", "`members` names no witnesses":
        with pytest.raises(ChangedResult, match="another result"):
            compare_with(announcement)
