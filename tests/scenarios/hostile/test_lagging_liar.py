"""A Byzantine witness offers a checkpoint that the others then prune, and withholds the rest."""

import pytest
from campaigns.byzantine import scenario
from campaigns.byzantine.acts import Burst, Restart, Twin
from campaigns.byzantine.case import Case, Rule, World

CASE = Case(
    191_650_870_358,
    World(
        changes=("list",),
        restarted=0,
        store="lost",
        lifts_bans=False,
        level=1,
        upgrades=True,
        clock_step_s=0.3,
    ),
    (
        Rule("News.heads.*.head_id", "random"),
        Rule("News.runs.*.entries.*.payload", "old", to=(0, 2, 4), since="restart"),
    ),
    (Burst(at="join", fork_after_s=0.02), Twin(at="join"), Restart()),
)


@pytest.mark.long
def test_state_sync_of_a_needed_witness_is_delayed_for_five_seconds_only(monkeypatch):
    monkeypatch.setattr(scenario, "PATIENCE_S", 6)  # a longer wait would end the run early
    outcome = scenario.play(CASE)
    outcome.check()
    assert outcome.is_complete
