"""How long claims of later seals hold back a unanimous witness that has lost its votes."""

import pytest
from support.lies import ORDER, Club

from gossipbook.finality.consensus.eligibility import Standing
from gossipbook.finality.consensus.messages import Seals
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.gossip.fetching import News

A, B, MEMBER, LIAR = range(4)


def claims_later_seals(compare, recipient):
    return compare._replace(seal_number=compare.seal_number + 1_000)


def reports_nothing(compare, recipient):
    return None


def standing(club, index):
    return club.peers[index].running.finality.consensus.eligibility.standing


@pytest.fixture
def club():
    club = Club(4, witnesses=2)
    club.run_for(2)
    club.peers[MEMBER].place(ORDER)
    club.run_for(1)
    return club


@pytest.mark.long
@pytest.mark.parametrize("lie", [claims_later_seals, reports_nothing])
@pytest.mark.parametrize(("lost", "delay_s"), [((A,), 5), ((A, B), 20)])
def test_liar_delays_the_recovery_once(club, lie, lost, delay_s):
    club.lie(LIAR, Compare, lie)
    club.withhold(LIAR, Seals)
    club.lose_store(*lost)
    club.submit(MEMBER, ORDER)
    club.run_for(delay_s - 1)
    member = club.peers[MEMBER]
    assert not member.finality.complete
    assert member.stall is None or member.stall.can_recover
    club.reboot(LIAR)
    member.place(ORDER, deadline=6)
    for _ in range(3):
        member.place(ORDER, deadline=1)


def test_liar_delays_a_new_network_by_seconds():
    club = Club(4, witnesses=2)
    club.lie(LIAR, Compare, claims_later_seals)
    club.lose_store(A, B, rejoin=False)
    club.run_for(3)
    club.peers[MEMBER].place(ORDER, deadline=7)


def test_witnesses_do_not_wait_without_a_claim(club):
    club.lose_store(A, B)
    club.peers[MEMBER].place(ORDER, deadline=4)


@pytest.mark.long
def test_entries_of_a_certified_seal_are_awaited_beyond_the_timeout(club):
    club.crash(LIAR)
    club.withhold(MEMBER, News)
    club.lose_store(A, B)
    club.run_for(40)
    assert standing(club, A) is standing(club, B) is Standing.WAITS


def test_delivered_seal_renews_claims_that_have_expired(club):
    club.crash(B)
    club.crash(LIAR)
    club.withhold(MEMBER, Seals, News)
    club.lose_store(A)
    club.run_for(30)
    assert standing(club, A) is Standing.VOTES
    club.lie(MEMBER, Seals, lambda seals, _: seals)
    club.run_for(3)
    assert standing(club, A) is Standing.WAITS
