"""A sole witness has made two chains of seals. Whoever is cut off by that says so."""

import pytest
from support.lies import ORDER, Club, trade_at
from support.store_copies import forged_seal, save, start_from

import gossipbook as gb
from gossipbook.finality.consensus.messages import GetSeals
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.events import STRAY_MEMBER, STRAY_WITNESS, Divergence
from gossipbook.log.seal import NO_SEAL
from gossipbook.services import health

HOST, BOB, CAT, DAN = range(4)


def split_market(first_side, *, first_seals, second_seals):
    """These guests hold seals that the host has forgotten. She has made others for the rest."""
    club = Club(4, witnesses=1)
    second_side = {BOB, CAT, DAN} - first_side
    club.run_for(2)
    club.peers[BOB].place(ORDER)
    old = save(club, HOST)
    club.partition({HOST, *first_side}, second_side)
    for _ in range(first_seals):
        club.peers[min(first_side)].place(trade_at(11))
    club.run_for(0.5)
    club.partition({HOST, *second_side}, first_side)
    start_from(club, HOST, old, alone=True)
    for _ in range(second_seals):
        club.peers[min(second_side)].place(trade_at(12), deadline=10)
    club.heal()
    club.run_for(15)
    return club


def advice_of(club):
    found = [health.problems(peer).get("finality") for peer in club.peers]
    return [text if text in (STRAY_MEMBER, STRAY_WITNESS) else None for text in found]


@pytest.mark.long
@pytest.mark.parametrize(("first", "second"), [(1, 3), (3, 1)], ids=["behind", "ahead"])
def test_member_on_another_chain_says_so_and_the_remedy_works(first, second):
    club = split_market({BOB}, first_seals=first, second_seals=second)
    assert advice_of(club) == [None, STRAY_MEMBER, None, None]
    assert [trade.price for trade in club.peers[BOB].ledger("TEA")] == [11] * first
    told = [str(event) for event in club.peers[BOB].events if isinstance(event, Divergence)]
    assert all("holds another seal" in text for text in told) and "me.db*" in told[-1]
    club.peers[CAT].place(ORDER, deadline=2)
    club.lose_store(BOB)
    club.run_for(5)
    club.peers[BOB].place(ORDER, deadline=5)
    assert advice_of(club) == [None] * 4


@pytest.mark.long
def test_witness_does_not_vote_while_most_members_are_on_another_chain():
    club = split_market({BOB, CAT}, first_seals=3, second_seals=1)
    assert advice_of(club)[:3] == [STRAY_WITNESS, STRAY_MEMBER, STRAY_MEMBER]
    club.submit(DAN, ORDER)
    club.run_for(10)
    assert not club.peers[HOST].finality.complete
    club.leave(BOB)
    club.peers[DAN].place(ORDER, deadline=5)


@pytest.fixture
def club():
    club = Club(4, witnesses=1)
    club.run_for(2)
    club.peers[BOB].place(ORDER)
    club.run_for(0.5)
    return club


def test_certified_seal_of_another_chain_does_not_block_the_true_one(club):
    club.send(CAT, forged_seal(club, club.peers[HOST].finality.seal + 1, NO_SEAL, signer=HOST))
    club.run_for(0.5)
    club.peers[BOB].place(ORDER, deadline=2)
    assert advice_of(club) == [None] * 4


def leave_bob_awaiting_entries(club):
    """Bob gets a seal without its entry, and then submits an order that has to wait."""
    for index in HOST, CAT, DAN:
        club.lie(index, News, lambda news, recipient: None if recipient == BOB else news)
    club.peers[DAN].place(ORDER)
    club.run_for(2)
    assert club.peers[BOB].running.finality.consensus.voting.decided()
    club.submit(BOB, ORDER)


@pytest.mark.long
@pytest.mark.parametrize("committed_seals", [0, 2])
def test_member_that_awaits_entries_of_an_abandoned_seal_says_so(club, committed_seals):
    old = save(club, HOST)
    club.partition({HOST, BOB, DAN}, {CAT})
    for _ in range(committed_seals):
        club.peers[BOB].place(ORDER)
    leave_bob_awaiting_entries(club)
    club.crash(DAN)
    club.partition({HOST, CAT}, {BOB})
    start_from(club, HOST, old, alone=True)
    for _ in range(20):  # more than a batch, so Bob is sent only the latest
        club.peers[CAT].place(ORDER, deadline=10)
    club.heal()
    club.run_for(20)
    assert health.problems(club.peers[BOB])["finality"] == STRAY_MEMBER
    club.peers[CAT].place(ORDER, deadline=2)


@pytest.mark.long
def test_awaited_seal_of_the_same_chain_is_compared_only_once(club):
    leave_bob_awaiting_entries(club)
    club.run_for(20)
    requests = []
    club.lie(BOB, GetSeals, lambda request, _: requests.append(request))
    club.run_for(10)
    assert club.peers[BOB].finality.stalled
    assert GetSeals(club.peers[BOB].finality.seal) not in requests
    assert advice_of(club) == [None] * 4


def test_member_cannot_forge_a_rival_of_an_awaited_seal(club):
    leave_bob_awaiting_entries(club)
    forged = forged_seal(club, club.peers[BOB].finality.seal + 1, NO_SEAL, signer=CAT)
    club.send(CAT, forged, to=[BOB])
    club.run_for(0.5)
    assert club.peers[CAT].peer_id not in club.peers[BOB].peers()
    assert advice_of(club) == [None] * 4


def test_member_cannot_forge_another_chain(club):
    club.send(CAT, forged_seal(club, club.peers[HOST].finality.seal, NO_SEAL, signer=CAT), to=[BOB])
    club.run_for(0.5)
    assert club.peers[CAT].peer_id not in club.peers[BOB].peers()
    assert advice_of(club) == [None] * 4


@pytest.mark.long
def test_former_witness_cannot_fabricate_another_chain(club):
    own_seal = club.peers[HOST].finality.seal
    club.approve(HOST, gb.Admit(club.peers[BOB].peer_id, witness=True))
    club.run_for(1)
    for index in HOST, BOB:
        club.approve(index, gb.Demote(club.peers[HOST].peer_id))
    club.run_for(1)
    for index in CAT, DAN:
        club.leave(index)
    assert club.peers[BOB].replica.seals[0].seal.number <= own_seal
    club.send(HOST, forged_seal(club, own_seal, b"x" * 32, signer=HOST))
    club.run_for(1)
    club.peers[BOB].place(ORDER, deadline=2)
