"""Programs have the results of the two previous releases (`campaigns/differential`)."""

import pytest
from campaigns.differential.campaign import ChangedResult, check_program, compare
from campaigns.differential.corrections import CORRECTIONS
from campaigns.differential.player import play
from campaigns.differential.programs import draw_program
from campaigns.e2e.machines import TODAY
from compatibility.upgrade.mixed_network import RELEASE_0_8, RELEASE_0_11

EXTENSION_SEED = 0
"""An order follows an extension of the hours."""
OVERTIME_SEED = 44
"""The guest hears of overtime only after an outage."""
BAN_SEED = 13
BILLS_SEED = 9
"""The guest bills rounds that the host halts and quickly reopens."""


@pytest.mark.long
def test_programs_differ_from_both_releases_by_exactly_the_announced_corrections(package_of):
    counted = set()
    for seed in EXTENSION_SEED, OVERTIME_SEED, BAN_SEED:
        counts = check_program(draw_program(seed), package_of)
        assert counts["equal results"] > 100
        counted |= counts.keys()
    changelog = " ".join((TODAY / "CHANGELOG.md").read_text().split())
    for releases, announcement, explains, _ in CORRECTIONS:
        since_then, _ = changelog.split(f"## {releases[-1]}.0 ")
        assert announcement in since_then
        assert {f"{explains.__name__} in {release}" for release in releases} <= counted


@pytest.mark.long
def test_comparison_with_0_11_finds_the_shifted_bills_of_0_8(package_of):
    program = draw_program(BILLS_SEED)
    correct, shifted = (play(program, package_of(commit)) for commit in (RELEASE_0_11, RELEASE_0_8))
    with pytest.raises(ChangedResult, match="name='bill'"):
        compare(program, "0.11", old=correct, new=shifted)
