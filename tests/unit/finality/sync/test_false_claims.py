"""A member that claims what it does not deliver, or delivers it slowly, delays a peer briefly."""

from functools import partial

import pytest
from reference.authors import TestAuthor
from support.lies import ORDER, Club

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals, Votes
from gossipbook.finality.sync.checkpoints import StateVotes
from gossipbook.finality.sync.state_sync import Chunk
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.fetching import News
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import encode_run
from gossipbook.log.frontier import Head
from gossipbook.log.seal import STATE
from gossipbook.peer.core.machine import GossipProtocol

LIAR, NEWCOMER = 4, 5


def liar_answers_first(*ends):
    return gb.Link(latency=(0.002, 0.004) if LIAR in ends else (0.02, 0.04))


def club_without_newcomer(**terms):
    club = Club(6, witnesses=4, link=liar_answers_first, **terms)
    club.crash(NEWCOMER)
    club.run_for(2)
    club.peers[0].place(ORDER)
    return club


def has_caught_up(club):
    newcomer = club.peers[NEWCOMER]
    return newcomer.running.caught_up and newcomer.finality.seal == club.peers[0].finality.seal


def meet_liar_first(club, *groups):
    """Start the newcomer with the liar as its only contact, in a network of these groups."""
    club.partition(*groups)
    club._start(club.peers[NEWCOMER], [LIAR])


def trickle(club, kind, gap_s):
    """Make the liar send its distinct messages of this kind one at a time."""
    sent, next_s = set(), [0]

    def later(message, recipient):
        if message not in sent:
            sent.add(message)
            next_s[0] = max(next_s[0], club.now) + gap_s
            club.call_at(next_s[0] - club.now, lambda: club.send(LIAR, message, {recipient}))

    club.lie(LIAR, kind, later)


@pytest.mark.long
def test_false_log_lengths_on_ever_new_links_do_not_keep_a_peer_behind():
    club = club_without_newcomer()
    club.withhold(LIAR, News, AllHeads)
    club.restart(NEWCOMER)
    false_head = Head(club.peers[1].peer_id, 9, b"x" * 32)
    caught_up = []
    for _ in range(5):
        club.leave(LIAR)
        club._start(club.peers[LIAR], [NEWCOMER])
        for _ in range(200):
            club.run_for(0.02)
            club.send(LIAR, News((), (false_head,)), {NEWCOMER})
            caught_up.append(has_caught_up(club))
    assert not any(caught_up[:200]) and all(caught_up[3 * 200 :])


def test_claim_of_the_only_link_is_awaited_until_it_is_withdrawn():
    club = club_without_newcomer()
    club.restart(NEWCOMER)
    assert club.seconds_until(lambda: has_caught_up(club), at_most=5) is not None
    club.leave(NEWCOMER)
    author = club.peers[0].peer_id
    club.withhold(LIAR, News)
    club.lie(LIAR, Compare, lambda message, _: message._replace(frontier_root=bytes(32)))
    frontiers = iter([AllHeads((Head(author, 9, b"x" * 32),))])
    club.lie(LIAR, AllHeads, lambda _, to: next(frontiers, None) if to == NEWCOMER else None)
    meet_liar_first(club, {LIAR, NEWCOMER}, {0, 1, 2, 3})
    assert club.seconds_until(lambda: has_caught_up(club), at_most=12) is None
    club.send(LIAR, News((), (club.peers[0].replica.head(author),)), {NEWCOMER})
    assert club.seconds_until(lambda: has_caught_up(club), at_most=1) is not None


def test_claim_is_awaited_for_five_seconds_from_its_arrival():
    club = Club(3, witnesses=1)
    witness, liar, newcomer = club.peers
    club.crash(newcomer.index)
    club.withhold(liar.index, News, AllHeads, Compare)
    club._start(newcomer, [witness.index, liar.index])
    club.run_for(3)
    club.send(liar.index, AllHeads((Head(witness.peer_id, 9, b"x" * 32),)), {newcomer.index})
    assert club.seconds_until(lambda: newcomer.caught_up, at_most=6) == pytest.approx(5, abs=0.5)


@pytest.mark.long
def test_false_dependency_is_no_claim_of_the_peers_that_forward_it():
    club = club_without_newcomer()
    hlc, dependencies = hlc_at(club.peers[0].running.local_ms), ((club.peers[1].peer_id, 1_000),)
    liar = TestAuthor(LIAR + 1, club.genesis)
    club.partition({LIAR, 0}, {0, 1, 2, 3}, {0, NEWCOMER})
    club._start(club.peers[NEWCOMER], [0])
    for _ in range(150):
        club.send(LIAR, News((encode_run([liar.write(hlc=hlc, dependencies=dependencies)]),)))
        club.run_for(0.03)
    assert has_caught_up(club)
    assert not any(isinstance(event, gb.FellBehind) for event in club.peers[NEWCOMER].events)


@pytest.mark.long
@pytest.mark.parametrize("kind", [Chunk, Seals])
def test_newcomer_leaves_an_old_checkpoint_that_only_trickles(kind):
    club = club_without_newcomer(checkpoint_every=128)
    trader, liar = club.peers[0], club.peers[LIAR]
    for _ in range(30):
        trader.place([ORDER] * 12)
        club.run_for(0.2)
    club.partition({LIAR})
    while any(peer.replica.checkpoints[0].number <= liar.finality.seal for peer in club.peers[:4]):
        trader.place([gb.MarketOrder("TEA", "buy", quantity=1)] * 128)
    trickle(club, kind, gap_s=15)
    meet_liar_first(club, {LIAR, NEWCOMER}, {0, 1, 2, 3, NEWCOMER})
    waited_s = club.seconds_until(lambda: has_caught_up(club), at_most=10)
    assert waited_s is not None and waited_s >= 4


@pytest.mark.long
@pytest.mark.release
def test_trickle_of_seals_does_not_keep_other_links_from_being_asked():
    club = club_without_newcomer()
    for _ in range(160):
        club.peers[0].place(ORDER)
    trickle(club, Seals, gap_s=0.9)
    meet_liar_first(club, {LIAR, NEWCOMER}, {0, 1, 2, 3, LIAR})
    assert club.seconds_until(lambda: club.peers[NEWCOMER].finality.seal > 1, at_most=10)
    club.heal()
    assert club.seconds_until(lambda: has_caught_up(club), at_most=5)


def test_false_seal_number_of_one_link_is_not_reported_as_the_cause_of_a_stall():
    club = club_without_newcomer()
    club.lie(LIAR, Compare, lambda message, _: message._replace(seal_number=1_000))
    for witness in (2, 3):
        club.withhold(witness, Votes)
    club.reboot(LIAR)
    club.submit(0, ORDER)
    club.run_for(10)
    assert club.peers[0].stall.cause == "unknown"


@pytest.mark.long
def test_newcomer_accepts_a_checkpoint_certificate_whose_votes_differ_in_their_view():
    club = club_without_newcomer(checkpoint_every=16)
    faulty = club.peers[3]

    def in_another_view(message, recipient):
        own = [vote for vote in message.votes if vote.witness == faulty.peer_id]
        votes = [v._replace(view=1).signed_by(faulty.keypair, club.genesis.network_id) for v in own]
        return StateVotes(tuple(votes)) if votes else None

    club.lie(3, StateVotes, in_another_view)
    club.crash(2)
    for _ in range(4):
        club.peers[0].place([ORDER] * 32)
        club.run_for(1)
    club.crash(3)
    checkpoints = club.peers[0].running.finality.checkpoints
    votes = checkpoints.certificates[checkpoints.number].votes
    assert {(vote.kind, vote.view) for vote in votes} == {(STATE, 0), (STATE, 1)}
    club.restart(NEWCOMER, store="lost")
    assert club.seconds_until(lambda: has_caught_up(club), at_most=5)
    assert club.peers[NEWCOMER].replica.checkpoints[0].number > 0


@pytest.mark.long
def test_peer_that_joined_by_a_trusted_checkpoint_serves_no_chain_with_a_gap(monkeypatch):
    joined = LIAR  # honest here
    monkeypatch.setattr(
        "gossipbook.finality.sync.earlier_handovers.MAX_CHAIN_BYTES", 0
    )  # the gap stays
    club = club_without_newcomer(checkpoint_every=16)
    club.crash(joined)
    for witness in range(3):
        club.approve(witness, gb.Remove(club.peers[3].peer_id))
    club.run_for(1)
    checkpoints = club.peers[0].running.finality.checkpoints
    for number in range(4):
        club.peers[0].place([gb.MarketOrder("TEA", "buy", quantity=1)] * 16)
        club.run_for(0.3)
        if number == 1:
            root = checkpoints.certificates[checkpoints.number].root(club.genesis.network_id)
            trusting = partial(GossipProtocol, trusted=(checkpoints.number, root))
    with monkeypatch.context() as patch:
        patch.setattr("gossipbook.sim.cluster.GossipProtocol", trusting)
        club.restart(joined, store="lost")
    club.run_for(3)
    meet_liar_first(club, {joined, NEWCOMER}, {0, 1, 2, joined})
    club.run_for(3)
    assert club.peers[NEWCOMER].running.statistics.refused_messages == 0
    club.heal()
    assert club.seconds_until(lambda: has_caught_up(club), at_most=15)
