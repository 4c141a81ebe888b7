"""Packed history has the results of the previous release without packing, and of the model.

The stories, and the two comparisons, are in ``packed/``. Odd seeds interleave replays with
arrivals.
"""

from collections import Counter

import pytest
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.upgrade.packed.against_model import DiffersFromModel
from compatibility.upgrade.packed.against_release import DiffersFromRelease
from compatibility.upgrade.packed.play import play
from compatibility.upgrade.packed.stories import draw_story
from support.edits import Edit, plant
from support.repetition import release_except

pytestmark = pytest.mark.long

RELEASE = PREVIOUS_RELEASE
AT_ONCE_SEEDS = 0, 4
INTERLEAVED_SEEDS = 3, 5
"""Each of these stories has every kind of incident."""
FURTHER_SEEDS = range(100, 200, 10)
"""The first of each ten seeds. Together they have every kind of incident."""

INCIDENTS = (
    "packings",
    "packed pages",
    "swaps",
    "logs resumed from pages",
    "cached starts",
    "forks",
    "repairs",
    "busted trades",
    "common cuts",
)
INTERLEAVINGS = "arrivals during a replay", "checks during a replay"

SABOTAGES = {
    # Only a later cancel of a packed order shows this, by the reason for its rejection.
    "packing confuses filled and cancelled": (
        Edit(
            "segment.pack_segment",
            "fates=fates",
            "fates=bytes({0: 1, 1: 0}.get(fate, fate) for fate in fates)",
        ),
        4,
    ),
    "a swap drops what came too late": (Edit("BacklogReader.rest", ..., "return Backlog(1)"), 3),
    "a swap reports no undone events": (
        Edit("Replay.swap", "return update,", "return update and update.__replace__(undone=()),"),
        4,
    ),
    "reads skip the oldest segment of an author": (
        Edit(
            "PackedReads._traded_in",
            ...,
            "return [visit.segment for visit in self.segments.visits_of(author)"
            " if visit.has_traded][:-1]",
        ),
        4,
    ),
}
"""Bugs in packed history that raise no error, each with the seed of a story that shows it."""
each_fault = pytest.mark.parametrize("name", SABOTAGES)


def missing(counts: Counter[str], *labels: str) -> list[str]:
    return [label for label in labels if not counts[label]]


@pytest.mark.parametrize("seed", release_except(AT_ONCE_SEEDS, 4))
def test_replays_at_once_give_the_same_updates_and_reads(seed, old):
    assert not missing(play(draw_story(seed), release=old), *INCIDENTS)


@pytest.mark.parametrize("seed", release_except(INTERLEAVED_SEEDS, 3))
def test_interleaved_replays_keep_prefixes_and_end_with_the_same_reads(seed, old):
    assert not missing(play(draw_story(seed), release=old), *INCIDENTS, *INTERLEAVINGS)


@pytest.mark.soak
@pytest.mark.parametrize("first", FURTHER_SEEDS)
def test_further_stories_have_the_same_results(first, old):
    counts = Counter[str]()
    for seed in range(first, first + FURTHER_SEEDS.step):
        counts += play(draw_story(seed), release=old)
    assert not missing(counts, *INCIDENTS, *INTERLEAVINGS)


@pytest.mark.release
@each_fault
def test_comparison_with_the_release_catches_a_planted_fault(name, old, monkeypatch):
    bug, seed = SABOTAGES[name]
    plant(bug, monkeypatch)
    with pytest.raises(DiffersFromRelease):
        play(draw_story(seed), release=old, with_model=False)


@pytest.mark.release
@each_fault
def test_comparison_with_the_model_catches_a_planted_fault(name, monkeypatch):
    bug, seed = SABOTAGES[name]
    plant(bug, monkeypatch)
    with pytest.raises(DiffersFromModel):
        play(draw_story(seed), release=None)
