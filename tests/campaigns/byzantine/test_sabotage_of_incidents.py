"""With a rule about sleep, clocks or the sole witness removed, an incident finds the hole."""

import pytest
from campaigns.byzantine.acts import Lag, Mistime
from campaigns.byzantine.case import HOST, Case, Rule, World
from campaigns.byzantine.cluster import ByzantineCluster
from campaigns.byzantine.incidents import NEIGHBOUR
from campaigns.byzantine.scenario import play
from support.edits import Edit, plant
from support.library_bugs import UNLINKED_PEER_TRUSTS_JUMP
from support.repetition import release_except

import gossipbook as gb

pytestmark = pytest.mark.long


def with_guests(incident, *, rules=(), acts=(), **world):
    world = World(liar="member", has_guests=True, incidents=(incident,), **world)
    return Case(1, world, rules, acts)


DENIED_SLEEP = with_guests("vigil", sleep_s=90, acts=(Mistime(by_s=-55, denies_sleep=True),))
FALSE_HEAD = (
    Rule("YourHead.head.length", "+1000", to=(HOST,), since="change"),
    Rule("News", "withhold", to=(HOST,), since="change"),
)
FALSE_SEALS = (Rule("Compare.seal_number", "max", to=(HOST,), since="trade"),)

SABOTAGES = {
    "sleep without links": (
        UNLINKED_PEER_TRUSTS_JUMP,
        with_guests("vigil", sleep_s=28_800, acts=(Lag(at="trade"),)),
        "host's clock",
    ),
    "seal after a sleep": (
        [
            Edit("ConsensusEngine.draft", " or self.absence.is_waiting", ""),
            Edit("ConsensusEngine.draft", "self._outbox.clock.is_jump_unconfirmed", "False"),
            Edit("Absence.holds_time", ..., "return False"),
        ],
        with_guests("vigil", sleep_s=28_800),
        "history: .* dated seal",
    ),
    "host follows its guest": (
        Edit("SoleWitness.leads_clocks", ..., "return False"),
        DENIED_SLEEP,
        "host's clock",
    ),
    "guest denies the host's sleep": (
        Edit("WitnessClockSync._is_jump_contested", ..., "return False"),
        DENIED_SLEEP,
        "host's clock",
    ),
    "guest's claim stops the host": (
        Edit("HeadCheck._restart_for_claim", "self._paused_until_us = paused_until_us", ""),
        with_guests("vigil", rules=FALSE_HEAD),
        "host signs",
    ),
    "claims pause the host again": (
        Edit("ClaimPauses.add", "self._claimants.add(key)", ""),
        with_guests("sleep", rules=FALSE_SEALS, restarted=HOST),
        "pauses",
    ),
    "old copy votes at once": (
        [
            # Either the pause for a claim or the wait for a link's backlog prevents the vote.
            Edit("Eligibility.on_seal_number", ..., "pass"),
            Edit("Absence._has_reason_to_wait", ..., "return False"),
        ],
        with_guests("old_copy", seal_loss_s=1),
        "history: .* another seal",
    ),
    "promotion looks new": (
        Edit("Eligibility._is_seal_younger", "self._outbox.now.wall_us // 1_000", "0"),
        Case(1, World(liar="member", incidents=("relapse",)), acts=(Mistime(by_s=-55),)),
        "double vote",
    ),
    "no recheck": (
        [
            Edit("SoleWitness.certifies_alone", ..., "return False"),
            Edit("SoleWitness.rechecks_next_checkpoint", ..., "return False"),
        ],
        with_guests("corruption"),
        "ledger",
    ),
    "advice ignores unanimity": (
        Edit("witness_events.can_recover", "len(witnesses) == needed", "False"),
        with_guests("old_copy"),
        "advice",
    ),
}
"""Each bug with a case that finds it, and the violation."""


@pytest.mark.parametrize("name", release_except(SABOTAGES))
def test_incident_passes_and_finds_removed_rule(monkeypatch, name):
    bug, case, violation = SABOTAGES[name]
    play(case).check()
    plant(bug, monkeypatch)
    with pytest.raises(Exception, match=f"^{violation}"):
        play(case).check()


@pytest.mark.release
def test_power_cut_finds_a_guest_that_signs_unchecked(monkeypatch):
    """The links decide the race: the guest has caught up long before its order can return."""

    def link(_cluster, sender, receiver):
        latency_s = 0.3 if NEIGHBOUR in (sender, receiver) else 0.002
        return gb.Link(latency=(latency_s, latency_s))

    monkeypatch.setattr(ByzantineCluster, "_link", link)
    play(with_guests("power_cut")).check()
    plant(Edit("HeadCheck.permits_signing", ..., "return True"), monkeypatch)
    with pytest.raises(Exception, match=r"^fork"):
        play(with_guests("power_cut")).check()
