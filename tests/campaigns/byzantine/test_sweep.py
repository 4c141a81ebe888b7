"""The systematic sweep: each mutation of each field, and each act, on the way to every oracle."""

import pytest
from campaigns.byzantine.scenario import play
from campaigns.byzantine.sweep import act_shards, field_shards, play_fields, play_until_changed
from support.repetition import release_except

pytestmark = pytest.mark.long

FIELD_SHARDS = field_shards()
ACT_SHARDS = act_shards()
ACTS_IN_CI = ["lures, member"]
ACTS_WITH_VOTES = "forked long bursts", "late activations", "levels", "misstatements", "twins"
ACTS_WITH_VOTES += ("reforks",)


def marks_of(shard):
    """The release check plays each act in one role, and the soaks repeat it in the other."""
    if shard in ACTS_IN_CI:
        return []
    act, role = shard.split(", ")
    is_first_role = role == ("witness" if act in ACTS_WITH_VOTES else "member")
    return [pytest.mark.release if is_first_role else pytest.mark.soak]


@pytest.mark.parametrize("shard", release_except(FIELD_SHARDS, "signing 1"))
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


@pytest.mark.parametrize("shard", [pytest.param(name, marks=marks_of(name)) for name in ACT_SHARDS])
def test_guarantees_hold_under_acts_and_honest_faults(shard):
    for case in ACT_SHARDS[shard]:
        outcome = play(case)
        outcome.check()
        if case.world.liar == "member":  # then at most one witness is faulty
            assert outcome.is_complete, case.command
