"""A witness and its guests: seals and entries take the direct link, and gossip when it fails."""

from collections import Counter

import pytest
from oracles.judge import judge
from support.lies import ORDER, Club
from support.repetition import soak_except

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token

pytestmark = pytest.mark.long

LAN = gb.Link((0.001, 0.001))


def classroom(guests=10, *, shape="listen", witnesses=1):
    club = Club(guests + 1, witnesses=witnesses, link=LAN, dialable=[0], advertise=shape != "dial")
    for guest in club.peers[1:]:
        club.set_dialable(guest.index, shape == "listen")
    club.run_for(5)
    return club


def place(club, author, *, seen_by=()):
    """Submit an order, and return the seconds until it is final at its author and these peers."""
    began, receipt = club.now, club.submit(author, ORDER)
    while not all(club.peers[index].is_final(receipt) for index in (author, *seen_by)):
        assert club.step() and club.now < began + 5
    return club.now - began


def recorded(club):
    messages = []
    club.on_message(messages.append)
    return messages


def without(flag):
    return lambda ping, _: ping._replace(token=ping.token & ~ping_token(flag, 0))


@pytest.mark.parametrize("shape", ["dial", "listen", "nat"])
def test_order_is_final_everywhere_within_the_adapted_minimum_age_and_without_a_fetch(shape):
    club = classroom(shape=shape)
    # A guest that knows of no peer beyond its links claims to have pushed its order to everyone.
    while shape == "listen" and any(
        peer.running.address_book.peer_count < 9 for peer in club.peers
    ):
        assert club.now < 60
        club.run_for(1)
    for peer in club.peers:  # a comparison that crosses an order in transit would cause a fetch
        peer.running._outbox.reset("compare", peer.running.now_us + 500_000)
    messages = recorded(club)
    for author in 10, 9, 8:
        assert place(club, author, seen_by=range(11)) < 0.02
    assert "GetEntries" not in {message.kind for message in messages}
    assert club.peers[0].running.address_book.peer_count == (0 if shape == "dial" else 10)
    club.run_until_converged()
    judge(club)


@pytest.mark.parametrize("witnesses", soak_except([1, 4], 4))
def test_members_forward_a_seal_only_to_its_author(witnesses):
    club = classroom(8, witnesses=witnesses)
    messages = recorded(club)
    place(club, 8, seen_by=range(9))
    forwarded = [sent for sent in messages if sent.kind == "Seals" and sent.sender >= witnesses]
    assert {sent.receiver for sent in forwarded} == {8}


def test_guest_whose_witness_withholds_seals_gets_them_from_its_other_links():
    club = classroom()
    club.lie(0, Seals, lambda seals, recipient: None if recipient == 1 else seals)
    assert place(club, 1) < 0.02
    assert place(club, 10, seen_by=[1]) < 2
    assert max(place(club, 10, seen_by=[1]) for _ in range(5)) < 0.03


def test_demoted_witness_gets_the_next_seal_without_a_comparison():
    club = classroom(4, witnesses=2)
    place(club, 4)
    for peer in club.peers:
        club.withhold(peer.index, Compare)
    for witness in 0, 1:
        club.approve(witness, gb.Demote(club.peers[0].peer_id))
    club.run_for(2)
    assert club.peers[0].replica.sealed.membership.witnesses == (club.peers[1].peer_id,)
    assert place(club, 4, seen_by=[0]) < 0.1


def test_busy_witness_leaves_guests_to_gossip_but_no_longer_than_half_a_second():
    club = classroom()
    for guest in range(1, 11):
        club.lie(guest, Ping, without(StatusFlag.DIRECT_SEALS))
        club.withhold(guest, Seals, Compare)
    club.withhold(0, Compare)
    place(club, 1)
    club.run_for(3)
    place(club, 1)
    messages = recorded(club)
    place(club, 1)
    assert Counter(message.kind for message in messages)["Seals"] == 1 + 5
    assert place(club, 1, seen_by=range(11)) < 0.55


def test_all_guests_of_a_class_stay_linked_to_the_witness():
    club = classroom(20)
    assert len(club.peers[0].peers()) == 20 > club.config.link_limit


def test_busy_bot_does_not_shorten_the_minimum_age_of_a_class():
    club = classroom(shape="dial")
    assert min(place(club, 1) for _ in range(10)) > 0.003 + 2 * 0.002
