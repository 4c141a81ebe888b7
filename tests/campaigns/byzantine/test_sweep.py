"""The systematic sweep: each mutation of each field, and each act, on the way to every oracle."""

import pytest
from campaigns.byzantine.scenario import play
from campaigns.byzantine.sweep import act_shards, field_shards, play_fields, play_until_changed
from support.repetition import soak_except

pytestmark = pytest.mark.long

FIELD_SHARDS = field_shards()
ACT_SHARDS = act_shards()
ACTS_IN_CI = "late activations, witness", "lures, member"


@pytest.mark.parametrize("shard", soak_except(FIELD_SHARDS, "signing 1"))
def test_each_field_is_mutated_and_the_guarantees_hold(shard):
    paths = FIELD_SHARDS[shard]
    changed = set()
    for outcome in play_until_changed(paths):
        outcome.check()
        changed.update(rule.path for rule in outcome.changed)
    unchanged = [path for path in paths if path not in changed]
    assert not unchanged, (
        f"no run changed {unchanged}: give these fields a stage in sweep.py in which the liar "
        "sends them, or list them in EXEMPT in fields.py with a reason"
    )


@pytest.mark.soak
@pytest.mark.parametrize("shard", FIELD_SHARDS)
def test_guarantees_hold_under_every_mutation_in_both_roles(shard):
    for outcome in play_fields(FIELD_SHARDS[shard]):
        outcome.check()


@pytest.mark.parametrize("shard", soak_except(ACT_SHARDS, *ACTS_IN_CI))
def test_guarantees_hold_under_acts_and_honest_faults(shard):
    for case in ACT_SHARDS[shard]:
        outcome = play(case)
        outcome.check()
        if case.world.liar == "member":  # then at most one witness is faulty
            assert outcome.is_complete, case.command
