"""A witness with a lost store skips, by state sync, the seals from which it had to abstain."""

import pytest
from campaigns.simulated.skipped_seals import LINE, club_before_state_sync, play, step_until
from oracles.judge import watch
from support.lies import Club, trade_at

import gossipbook as gb
from gossipbook.finality.sync.state_sync import Handovers
from gossipbook.replica.stored import NEVER

pytestmark = pytest.mark.long


@pytest.mark.parametrize("is_killed", [False, True], ids=["running", "killed"])
def test_witness_that_skips_a_change_of_witnesses_finalizes_no_seal_twice(is_killed):
    club = Club(3, witnesses=2, link=LINE, quorum="majority", checkpoint_every=16)
    watch(club)
    ann, bob, cy = club.peers
    club.run_for(2)
    cy.place(trade_at(9))
    for peer in ann, bob:
        club.run_for(2)
        club.approve(peer.index, gb.Admit(cy.peer_id, witness=True), force=True)
    step_until(club, lambda: cy.peer_id in ann.membership.witnesses)
    club.crash(bob.index)  # he has voted for the change, but has not stored it as final
    changed_at = ann.finality.seal
    for count in range(120):
        cy.place(trade_at(10 + count))

    club.crash(ann.index)
    club.partition({cy.index})
    club.restart(bob.index)
    club.restart(ann.index, store="lost", rejoin=True)
    step_until(club, lambda: ann.running.finality.vote_record.votes_from == changed_at + 2)

    club.partition({ann.index})
    club.set_link(gb.Link(latency=(0.02, 0.02), bandwidth=16_000))
    step_until(club, lambda: bob.replica.checkpoints[0].number > changed_at)

    club.partition({cy.index})
    step_until(club, lambda: ann.store.checkpoint and ann.store.checkpoint.number > changed_at)
    if is_killed:
        club.crash(ann.index)
        club.restart(ann.index)
    club.run_for(20)
    reached = bob.finality.seal
    club.submit(bob.index, trade_at(999))
    club.run_for(10)
    assert bob.finality.seal == reached < cy.finality.seal
    club.heal()
    bob.place(trade_at(5), deadline=60)


@pytest.mark.parametrize("changes", range(3), ids=["no change", "a change", "a change back"])
def test_checkpoint_reaches_the_store_with_its_new_bound(changes):
    play(1, witnesses=4, quorum="two-thirds", changes=changes, is_killed=True)


def test_idle_network_finalizes_the_seal_after_the_checkpoint_for_the_witness():
    play(1, witnesses=3, quorum="majority", changes=2, is_killed=False)


def test_unchanged_witnesses_need_not_report_again():
    club = club_before_state_sync(1, witnesses=4, quorum="two-thirds", changes=0)
    club.peers[1].place(trade_at(11))
    club.run_for(1)
    club.crash(3)
    club.heal()
    club.peers[1].place(trade_at(12), deadline=20)


def test_checkpoint_refutes_the_report_of_another_witness_with_a_lost_store():
    club = Club(3, witnesses=2, link=LINE, checkpoint_every=16)
    ann, bob, member = club.peers
    club.run_for(2)
    while member.replica.checkpoints[0].number < 4:
        member.place(trade_at(10) * 16)
    club.run_for(1)
    club.partition({ann.index, bob.index}, {bob.index, member.index})
    club.withhold(member.index, Handovers)
    club.lose_store(ann.index, bob.index)
    step_until(club, lambda: ann.store.votes_from == 3)
    club.lie(member.index, Handovers, lambda handovers, _: handovers)
    step_until(club, lambda: ann.store.checkpoint and ann.store.checkpoint.number >= 4)
    assert ann.store.votes_from == NEVER
    member.place(trade_at(5), deadline=20)
