"""Packed history has the results of 0.15 without packing, and those of the reference model.

The stories, and the two comparisons, are in ``packed/``. Odd seeds interleave replays with
arrivals.
"""

from collections import Counter

import pytest
from compatibility.upgrade.mixed_network import RELEASE_0_15
from compatibility.upgrade.packed import faults
from compatibility.upgrade.packed.against_model import DiffersFromModel
from compatibility.upgrade.packed.against_release import DiffersFromRelease
from compatibility.upgrade.packed.play import play
from compatibility.upgrade.packed.stories import draw_story
from support.legacy_roots import use_legacy_roots

pytestmark = pytest.mark.long

RELEASE = RELEASE_0_15
AT_ONCE_SEEDS = 0, 4
INTERLEAVED_SEEDS = 3, 5
"""The stories of CI, each of which has every kind of incident."""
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

SEED_BY_FAULT = {
    faults.packing_confuses_filled_and_cancelled: 4,
    faults.swap_drops_what_came_too_late: 3,
    faults.swap_reports_no_undone_events: 4,
    faults.reads_skip_the_oldest_segment_of_an_author: 4,
}
each_fault = pytest.mark.parametrize("plant", SEED_BY_FAULT)


def play_against_both(seed: int, old) -> Counter[str]:
    """Play a story twice, since the model has today's roots, and the release the earlier ones."""
    counts = play(draw_story(seed), release=None)
    with pytest.MonkeyPatch.context() as monkeypatch:
        use_legacy_roots(monkeypatch)
        return counts | play(draw_story(seed), release=old, with_model=False)


def missing(counts: Counter[str], *labels: str) -> list[str]:
    return [label for label in labels if not counts[label]]


@pytest.mark.parametrize("seed", AT_ONCE_SEEDS)
def test_replays_at_once_give_the_same_updates_and_reads(seed, old):
    assert not missing(play_against_both(seed, old), *INCIDENTS)


@pytest.mark.parametrize("seed", INTERLEAVED_SEEDS)
def test_interleaved_replays_keep_prefixes_and_end_with_the_same_reads(seed, old):
    assert not missing(play_against_both(seed, old), *INCIDENTS, *INTERLEAVINGS)


@pytest.mark.soak
@pytest.mark.parametrize("first", FURTHER_SEEDS)
def test_further_stories_have_the_same_results(first, old):
    counts = Counter[str]()
    for seed in range(first, first + FURTHER_SEEDS.step):
        counts += play_against_both(seed, old)
    assert not missing(counts, *INCIDENTS, *INTERLEAVINGS)


@each_fault
@pytest.mark.usefixtures("legacy_roots")
def test_comparison_with_0_15_catches_a_planted_fault(plant, old, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(DiffersFromRelease):
        play(draw_story(SEED_BY_FAULT[plant]), release=old, with_model=False)


@each_fault
def test_comparison_with_the_model_catches_a_planted_fault(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(DiffersFromModel):
        play(draw_story(SEED_BY_FAULT[plant]), release=None)
