"""With a rule about sleep, clocks or the sole witness removed, a drawn case finds the hole."""

from unittest.mock import patch

import pytest
from campaigns.byzantine.acts import Usurp
from campaigns.byzantine.case import Case, World
from campaigns.byzantine.drawing import draw_case_without_tcp
from campaigns.byzantine.scenario import play
from campaigns.fuzz.sabotage import replaced, wrapped
from support.repetition import repeated

from gossipbook.finality.consensus.absence import Absence
from gossipbook.finality.consensus.eligibility import Eligibility
from gossipbook.finality.consensus.engine import ConsensusEngine
from gossipbook.finality.overlay.witness_time import WitnessClockSync
from gossipbook.finality.replica.seal_builder import MAX_CLOCK_ERROR_MS
from gossipbook.finality.sole_witness import SoleWitness
from gossipbook.gossip.framework import events
from gossipbook.gossip.framework.claims import ClaimPauses
from gossipbook.gossip.overlay.clock_sync import ClockSync
from gossipbook.gossip.signing.head_check import HeadCheck

pytestmark = pytest.mark.long

NEVER = property(lambda _: False)


def doubt_only_with_links(doubt_jump, sync):
    doubt_jump(sync)
    sync._outbox.clock.is_jump_unconfirmed = sync._outbox.clock.is_linked


def draft_despite_jump(draft, engine):
    with (
        patch.object(engine._outbox.clock, "is_jump_unconfirmed", False),
        patch.object(engine.absence, "is_waiting", False),
        patch.object(Absence, "holds_time", NEVER),
    ):
        return draft(engine)


def believe_one_link(is_jump_refuted, sync):
    with patch.object(SoleWitness, "leads_clocks", NEVER):
        return is_jump_refuted(sync)


def is_admitted_by_corrected_clock(eligibility):
    age_ms = eligibility._outbox.local_ms - eligibility._replica.sealed.time_ms
    uptime_ms = (eligibility._outbox.now_us - eligibility._began_us) // 1_000
    return age_ms + MAX_CLOCK_ERROR_MS < uptime_ms


def await_only_proven_addresses(monkeypatch):
    def is_dialling(check):
        has_grown = check._length > check._length_written
        return bool(check._dialling.pending) if has_grown else check._dialling.is_awaited

    monkeypatch.setattr(HeadCheck, "_awaits_members", lambda _: False)
    monkeypatch.setattr(HeadCheck, "_is_dialling", is_dialling)


def certify_without_recheck(monkeypatch):
    monkeypatch.setattr(SoleWitness, "certifies_alone", lambda *_: False)
    monkeypatch.setattr(SoleWitness, "rechecks_next_checkpoint", NEVER)


def forget_claimants(add, pauses, *claim, **options):
    pauses._claimants.clear()
    add(pauses, *claim, **options)


def restart_without_pause(check):
    check._revoke_confirmation(is_mere_claim=True)


def vote_despite_later_seals(monkeypatch):
    """Remove the pause for a claim, and the wait for a link's backlog. Either prevents the vote."""
    monkeypatch.setattr(Eligibility, "on_seal_number", lambda *_: None)
    monkeypatch.setattr(Absence, "_has_reason_to_wait", lambda _: False)


def ignore_unanimity(witnesses, needed):
    return (
        sum(witness.problem not in ("lost votes", "last word") for witness in witnesses) >= needed
    )


SABOTAGES = {
    "sleep without links": (
        wrapped(ClockSync, "_doubt_jump", doubt_only_with_links),
        34,
        "host's clock",
    ),
    "seal after a sleep": (
        wrapped(ConsensusEngine, "draft", draft_despite_jump),
        34,
        "history: .* dated seal",
    ),
    "host follows her guest": (replaced(SoleWitness, "leads_clocks", NEVER), 7, "host's clock"),
    "guest denies her sleep": (
        wrapped(WitnessClockSync, "_is_jump_refuted", believe_one_link),
        7,
        "host's clock",
    ),
    "guest's claim stops her": (
        replaced(HeadCheck, "_restart_for_claim", restart_without_pause),
        49,
        "host signs",
    ),
    "claims pause her again": (wrapped(ClaimPauses, "add", forget_claimants), 46, "pauses"),
    "old copy votes at once": (vote_despite_later_seals, 178, "history: .* another seal"),
    "promotion looks new": (
        replaced(Eligibility, "_is_seal_younger", is_admitted_by_corrected_clock),
        51,
        "double vote",
    ),
    "no recheck": (certify_without_recheck, 4, "ledger"),
    "advice ignores unanimity": (replaced(events, "can_recover", ignore_unanimity), 16, "advice"),
}
"""Each with a seed that finds it, and the violation."""


@pytest.mark.parametrize("name", repeated([*SABOTAGES], in_ci=2))
def test_drawn_case_finds_removed_rule(monkeypatch, name):
    sabotage, seed, violation = SABOTAGES[name]
    sabotage(monkeypatch)
    with pytest.raises(Exception, match=f"^{violation}"):
        play(draw_case_without_tcp(seed)).check()


def test_shrunk_case_finds_a_guest_that_does_not_wait(monkeypatch):
    """Few draws reach this race, and each new limit of the product changes the draws."""
    world = World(liar="member", clock_step_s=0.3, has_guests=True, incidents=("power_cut",))
    case = Case(seed=2485, world=world, acts=(Usurp(),))
    play(case).check()
    await_only_proven_addresses(monkeypatch)
    with pytest.raises(Exception, match=r"^fork"):
        play(case).check()
