"""A liar's labels do no harm, and the runs find a rule that is missing."""

import pytest
from campaigns.byzantine.labels import LIES, play_seed
from campaigns.byzantine.oracles import Violation
from support.edits import Edit, plant
from support.repetition import release_except

pytestmark = pytest.mark.long


@pytest.mark.parametrize("lie", release_except(LIES, "outlasting"))
def test_guarantees_hold_under_each_lie(lie):
    assert play_seed(0, only=lie)["trades"]


SABOTAGES = {
    "suffixes": (Edit("MatchingEngine._is_open_in", "family.has(suffix)", "True"), "history"),
    "malformed": (Edit("annotated._labelled", "label != suffix_in(label)", "False"), "history"),
    "outlasting": (
        Edit("MatchingEngine._is_open_in", "hours_ms.stop) is command", "hours_ms.stop)"),
        "history",
    ),
    "targets": (
        Edit("MatchingEngine._cancel", "self.suffix_of(order.key) != suffix", "False"),
        "history",
    ),
    "forks": (
        Edit("differences.difference", "in_old.add_current()", "pass"),
        "subscriber",
    ),
    "clocks": (
        Edit("SlotBalances.keeps", ..., "return not self._slots or slot >= self._slots[-1]"),
        "open slot",
    ),
}
"""By the lie that exploits it: each bug, and the oracle that must notice."""


@pytest.mark.release
@pytest.mark.parametrize("lie", SABOTAGES)
def test_lie_finds_missing_rule(lie, monkeypatch):
    bug, oracle = SABOTAGES[lie]
    plant(bug, monkeypatch)
    with pytest.raises(Violation, match=f"^{oracle}:"):
        for seed in range(6):
            play_seed(seed, only=lie)
