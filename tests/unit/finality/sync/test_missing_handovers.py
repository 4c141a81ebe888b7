"""A member's return when no link has the handovers: the report, and the inviter's checkpoint."""

import pytest
from support.handover_chains import ANN, BOB, GUEST, OLD, Market

from gossipbook.finality.sync.state_sync import Handovers, StateSync
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.replica.latest_seal import parse_checkpoint
from gossipbook.services.health import problems

pytestmark = pytest.mark.long


def come_back(market, number, root):
    market.restart(OLD)
    market.peers[OLD].running.finality.missing_handovers.set_fallback(number, root)
    while not market.peers[OLD].peers():
        market.run_for(0.1)
    market.run_for(0.2)
    return market.peers[OLD]


@pytest.mark.parametrize("states_premise", [True, False])
def test_fallback_passes_a_gap_that_signatures_do_not_show(states_premise, monkeypatch):
    if not states_premise:
        monkeypatch.setattr(StateSync, "_premise_for", lambda *_: [])
    market = Market().with_gap()
    old = come_back(market, *parse_checkpoint(market.peers[GUEST].checkpoint))
    market.run_for(5)
    assert old.caught_up and market.bans(OLD) == 0


def test_fallback_is_not_used_before_a_request_has_failed():
    market = Market().with_gap()
    false = market.forged(999, witness=OLD, signer=OLD)
    old = come_back(market, 999, false.root(market.genesis.network_id))
    market.send(GUEST, OLD, Handovers(b"", (false,)))
    market.run_for(15)
    assert "new invitation" in problems(old)["books"]
    market.restart(BOB)
    market.run_for(30)
    assert old.caught_up and 999 not in market.checkpoints(OLD).certificates


def test_fallback_must_have_the_inviters_root():
    market = Market().with_gap()
    number, _ = parse_checkpoint(market.peers[GUEST].checkpoint)
    old = come_back(market, number, bytes(32))
    market.run_for(10)
    assert old.finality.seal < number and old.running.finality.state_sync.trusted is None


def test_checkpoint_within_our_history_is_no_fallback():
    old = come_back(Market().with_gap(), 1, bytes(32))
    assert not old.running.finality.missing_handovers.has_fallback


@pytest.mark.parametrize(("signer", "is_used"), [(BOB, False), (GUEST, True)])
def test_only_our_witnesses_can_prove_that_the_fallback_is_on_another_chain(signer, is_used):
    market = Market().with_gap()
    old = come_back(market, *parse_checkpoint(market.peers[GUEST].checkpoint))
    other = market.forged(old.finality.seal, witness=ANN, signer=signer)
    market.send(GUEST, OLD, Handovers(b"", (other,)))
    market.run_for(10)
    assert old.caught_up == is_used


def test_liar_beside_an_honest_link_makes_nobody_stuck():
    market = Market()
    market.restart(OLD)
    market.run_for(10)
    market.intercept(BOB, Compare, lambda compare: compare.history_begins == 999)
    market.run_for(1)
    market.send(BOB, OLD, Compare(bytes(32), 2, 999, 0, 999, 999, ()))
    market.run_for(20)
    assert not market.peers[OLD].running.finality.is_sync_stuck
