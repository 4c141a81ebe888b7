"""Programs have the results of the two previous releases (`campaigns/differential`)."""

import pytest
from campaigns.differential.campaign import RELEASES, ChangedResult, check_program, compare
from campaigns.differential.corrections import CORRECTIONS
from campaigns.differential.player import play
from campaigns.differential.programs import draw_program
from campaigns.e2e.machines import TODAY

EXTENSION_SEED = 0
WAITS_SEED = 57
"""Its waits for the close meet both overtime and the end of a round."""


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_program_has_the_results_of_both_releases(package_of, seed):
    assert check_program(draw_program(seed), package_of)["equal results"] > 100


@pytest.mark.long
def test_each_correction_is_needed(package_of):
    programs = map(draw_program, (EXTENSION_SEED, WAITS_SEED))
    counted = {name for program in programs for name in check_program(program, package_of)}
    for releases, _, explains, _ in CORRECTIONS:
        assert {f"{explains.__name__} in {release}" for release in releases} <= counted


@pytest.mark.long
def test_comparison_with_0_6_finds_the_extension_fault_of_0_7(package_of):
    program = draw_program(EXTENSION_SEED)
    old, new = (play(program, package_of(commit)) for commit in RELEASES.values())
    with pytest.raises(ChangedResult, match="name='expires'"):
        compare(program, "0.6", old=old, new=new)


@pytest.mark.parametrize("correction", CORRECTIONS, ids=lambda row: row.explains.__name__)
def test_changelog_announces_the_correction_after_its_releases(correction):
    changelog = " ".join((TODAY / "CHANGELOG.md").read_text().split())
    since_then, _ = changelog.split(f"## {correction.releases[-1]}.0 ")
    assert correction.announcement in since_then
