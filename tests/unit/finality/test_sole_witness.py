"""No single guest stops a sole witness, and her role follows the membership."""

import pytest
from support.lies import ORDER, Club

import gossipbook as gb
from gossipbook.gossip.fetching import News
from gossipbook.gossip.forks import Ids
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import encode_run

HOST, LIAR, GUEST = range(3)


def overstated(message, recipient):
    return YourHead(message.head._replace(length=message.head.length + 5, head_id=b"x" * 32))


def second_process(message, recipient):
    return KeyInUse()


@pytest.mark.parametrize("afterwards", ["stays", "leaves", "relinks", "denies"])
def test_false_claim_of_the_only_guest_is_one_short_pause(afterwards):
    club = Club(2, witnesses=1)
    club.lie(LIAR, YourHead, overstated)
    if afterwards != "denies":
        club.withhold(LIAR, News)
    club.run_for(0.5)
    assert not club.can_sign(HOST), "the claim may be true"
    pending = club.submit_nowait(HOST, ORDER)
    if afterwards == "leaves":
        club.crash(LIAR)
    for _ in range(3):
        if afterwards == "relinks":
            club.reboot(LIAR)
        club.run_for(1)
    assert pending.done and pending.error is None


def test_claim_cannot_pause_her_twice():
    club = Club(2, witnesses=1)
    club.lie(LIAR, YourHead, overstated)
    club.withhold(LIAR, News)
    club.run_for(4)
    club.reboot(LIAR)
    assert club.seconds_until(lambda: not club.can_sign(HOST), at_most=2) is None


def test_backed_claim_stops_her_until_her_log_is_complete():
    club = Club(2, witnesses=1)
    for _ in range(3):
        club.peers[HOST].place(ORDER)
    club.run_for(1)
    club.leave(HOST)
    club.peers[HOST].store.roll_back(0)

    def only_the_last_entry(news, recipient):
        log = club.peers[LIAR].replica.logs[club.peers[HOST].peer_id]
        return News((encode_run(log.between(2, 3)),), ())

    club.lie(LIAR, News, only_the_last_entry)
    club._start(club.peers[HOST], [LIAR], alone=True)
    club.run_for(1)
    assert club.seconds_until(lambda: club.can_sign(HOST), at_most=8) is None


@pytest.mark.parametrize(("liars", "can_sign"), [({LIAR}, True), ({LIAR, 3}, False)])
def test_only_two_guests_can_report_her_second_process(liars, can_sign):
    club = Club(2 + len(liars), witnesses=1)
    club.run_for(1)
    for liar in liars:
        club.lie(liar, YourHead, second_process)
        club.withhold(liar, Ids)
    club.reboot(HOST)
    club.run_for(3)
    assert club.can_sign(HOST) == can_sign


def test_successor_needs_no_link_to_be_caught_up():
    club = Club(2, witnesses=1, members=1)
    founder, successor = club.peers
    club.approve(HOST, gb.Admit(successor.peer_id, witness=True), force=True)
    club.run_for(5)
    for index in (0, 1):
        club.approve(index, gb.Demote(founder.peer_id))
    club.run_for(3)
    assert successor.membership.witnesses == (successor.peer_id,)
    club.partition({HOST})
    club.leave(1)
    club._start(successor, [], alone=True)
    club.run_for(15)
    assert successor.running.address_book.peer_count == 1
    assert successor.caught_up and not founder.caught_up


def test_founding_member_wants_a_link_to_her_although_it_has_another():
    club = Club(3, witnesses=1)
    club.run_for(2)
    club.leave(HOST)
    club.run_for(1)
    assert club.peers[GUEST].running._peering.wanted_peers == (club.peers[HOST].peer_id,)


def test_guest_that_has_caught_up_links_to_no_stranger():
    club = Club(2, witnesses=1)
    access, stranger = club.peers[LIAR].running._access, bytes([7] * 32)
    assert access.may_link(stranger, dialled=True), "a seal that it lacks may have admitted the key"
    club.run_for(2)
    assert not access.may_link(stranger, dialled=True)


def test_claim_that_a_checkpoint_backs_is_more_than_a_pause():
    club = Club(2, witnesses=1)
    club.lie(LIAR, YourHead, overstated)
    club.withhold(LIAR, News)
    club.run_for(0.5)
    club.peers[HOST].running._signer.on_own_entries(None)  # as after a state sync
    assert club.seconds_until(lambda: club.can_sign(HOST), at_most=3.5) is None
