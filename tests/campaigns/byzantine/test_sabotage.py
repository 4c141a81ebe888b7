"""With a defence removed from the product, the cases that the sweep generates find the hole."""

import pytest
from campaigns.byzantine.scenario import play
from campaigns.byzantine.sweep import act_shards, play_fields
from support.repetition import repeated

from gossipbook.book.matching import MatchingEngine
from gossipbook.finality.consensus.activation import Activation
from gossipbook.finality.replica.revisions.market_table import MarketTable
from gossipbook.gossip.framework.claims import ClaimTimer
from gossipbook.gossip.overlay.address_table import AddressTable
from gossipbook.gossip.signing.head_check import HeadCheck
from gossipbook.gossip.signing.objections import LengthClaims
from gossipbook.log.seal import is_certificate
from gossipbook.log.void_entries import VoidEntries
from gossipbook.replica.delivery import DeliveryQueue

pytestmark = pytest.mark.long


def first_violated_oracle(outcomes):
    return next((outcome.violation.oracle for outcome in outcomes if outcome.violation), None)


def play_shard(name):
    return map(play, act_shards()[name])


def test_sweep_finds_head_claim_that_never_expires(monkeypatch):
    monkeypatch.setattr(ClaimTimer, "wait", lambda *_, **__: 0)
    monkeypatch.setattr(LengthClaims, "withdraw", lambda *_: None)
    assert first_violated_oracle(play_fields(["YourHead.head.length"])) == "sign"


def test_sweep_finds_head_claim_that_stops_votes(monkeypatch):
    never = property(lambda _: False, lambda *_: None)
    monkeypatch.setattr(HeadCheck, "awaits_only_claims", never, raising=False)
    monkeypatch.setattr(LengthClaims, "withdraw", lambda *_: None)
    cases = act_shards()["fresh links, member"]
    about_heads = [case for case in cases if case.rules[0].path.startswith("YourHead")]
    assert first_violated_oracle(map(play, about_heads)) == "final"


@pytest.mark.soak
def test_sweep_finds_fork_that_voids_more_of_a_seal_than_is_kept(monkeypatch):
    def buffer_only(void_entries, entries):
        for entry in entries:
            void_entries.offer(entry)

    monkeypatch.setattr(VoidEntries, "keep", buffer_only)
    monkeypatch.setattr(VoidEntries, "awaited_id", property(lambda _: b"", lambda *_: None), False)
    assert first_violated_oracle(play_shard("forked long bursts, member")) == "final"


def test_sweep_finds_certificate_that_needs_checkpoint_votes_of_one_view(monkeypatch):
    def in_one_view(votes, *more):
        return len({vote.view for vote in votes}) == 1 and is_certificate(votes, *more)

    monkeypatch.setattr("gossipbook.replica.checkpoint.is_certificate", in_one_view)
    assert first_violated_oracle(play_fields(["StateVotes.votes.*.view"])) == "certificate"


def test_sweep_finds_unbounded_held_back_entries(monkeypatch):
    monkeypatch.setattr(DeliveryQueue, "held_bytes", lambda *_: 0)
    assert first_violated_oracle(play_shard("held back, member")) == "memory"


def test_sweep_finds_statement_that_holds_on_the_word_of_one_witness(monkeypatch):
    monkeypatch.setattr("gossipbook.finality.replica.roster.statements_needed", lambda _: 1)
    assert first_violated_oracle(play_shard("misstatements, witness")) == "roster"


def test_sweep_finds_working_address_that_yields_to_a_lasting_peer(monkeypatch):
    monkeypatch.setattr(AddressTable, "_is_abandoned", lambda *_: True)
    assert first_violated_oracle(play_shard("squats, member")) == "address"


def counts_despite_revisions(table, approval):
    return table.obstacle(approval.market, approval.base)


LEVEL_SABOTAGES = {
    "level": (Activation, "accepts", lambda *_: True),
    "history": ("gossipbook.replica.approval_payload.level_of", lambda _: 1),
    "halt": (MarketTable, "why_void", counts_despite_revisions),
    "withdrawal": (MarketTable, "_withdraw", lambda *_: None),
    "cap": (MatchingEngine, "_count_open_orders", lambda *_: None),
}
"""By the oracle that must notice it."""


@pytest.mark.parametrize("oracle", repeated([*LEVEL_SABOTAGES], in_ci=1))
def test_sweep_finds_broken_rule_of_level_2(monkeypatch, oracle):
    monkeypatch.setattr(*LEVEL_SABOTAGES[oracle])
    assert first_violated_oracle(play_shard("levels, witness")) == oracle
