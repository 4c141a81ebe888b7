"""Which peers are dialled, and how many at once."""

import pytest
from support.protocol_driver import Peer, key, outputs_of, ping, sent_messages

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Dial, DialFailed, Learn, LinkDown, TimerFired
from gossipbook.gossip.overlay.peer_exchange import Peers


def test_pending_dials_count_towards_the_link_target():
    peer = Peer(config=GossipConfig(link_target=4))
    peer.link(1, 2, None, dialled=False)
    learned = [Learn(b"peer%d" % number, key(number).peer_id) for number in range(3, 7)]
    assert [len(outputs_of(peer.handle(learn), Dial)) for learn in learned] == [1, 1, 1, 0]


def dead_addresses(numbers):
    return Peers(tuple((key(number).peer_id, b"dead%d" % number) for number in numbers))


def dials_of(peer, outputs, *, seconds):
    """Let every dial time out after 3 s. Return the dialled addresses, in order."""
    addresses = []
    for _ in range(seconds // 3):
        dials = outputs_of(outputs, Dial)
        addresses += [dial.address for dial in dials]
        peer.now_us += 3_000_000
        outputs = [out for link in peer.protocol.links for out in peer.receive(link.id, ping())]
        for dial in dials:
            outputs += peer.handle(DialFailed(dial.address))
        outputs += peer.handle(TimerFired())
    return addresses


def test_throttled_peer_dials_an_untried_link_from_the_latest_gossip():
    peer = Peer()
    peer.link(1, 2, b"server", dialled=True)
    peer.receive(1, dead_addresses(range(100, 130)))
    for number in range(100, 130):
        peer.handle(DialFailed(b"dead%d" % number))
    outputs = peer.receive(1, dead_addresses(range(130, 160)))
    outputs += peer.receive(1, dead_addresses([100, 101, 102, 150, *range(160, 200)]))
    assert b"dead150" in dials_of(peer, outputs, seconds=150)[:2]


@pytest.mark.long
@pytest.mark.parametrize("dialled", [True, False])
def test_lost_regular_is_dialled_twice_a_minute_among_many_dead_addresses(dialled):
    peer = Peer()
    peer.link(1, 2, b"server", dialled=True)
    peer.link(2, 3, b"regular", dialled=dialled)
    for number in range(30, 250):
        peer.protocol.address_book.restore(key(number).peer_id, b"dead%d" % number)
    peer.now_us += 60_000_000
    outputs = peer.handle(LinkDown(2, "reset")) + peer.receive(1, dead_addresses(range(10, 30)))
    assert 28 <= dials_of(peer, outputs, seconds=1_200).count(b"regular") <= 55


def test_full_store_loses_its_worst_address_to_a_bootstrap_address():
    peer = Peer(b"named", config=GossipConfig(address_book_limit=3))
    peer.protocol._peering.exchange.stored.restore({key(n).peer_id: b"%d" % n for n in (2, 3, 4)})
    assert [*peer.protocol.address_book.addresses_by_peer.values()] == [b"3", b"4"]


def test_lasting_newcomer_is_introduced_once_to_older_links_that_it_may_be_unable_to_dial():
    peer = Peer()
    peer.link(1, 2, None, dialled=False)
    peer.link(2, 3, b"server", dialled=True)
    dials_of(peer, [], seconds=30)
    peer.link(3, 4, b"newcomer", dialled=False)
    outputs = []
    for _ in range(60):
        peer.now_us += 1_000_000
        for link in (1, 2, 3):
            outputs += peer.receive(link, ping())
        outputs += peer.handle(TimerFired())
    assert sent_messages(outputs, Peers, 1).count(Peers(((key(4).peer_id, b"newcomer"),))) == 1


@pytest.mark.parametrize(("seconds", "is_shared"), [(2, False), (15, True)])
def test_lasting_peers_claim_of_a_failing_bootstrap_address_is_shared(seconds, is_shared):
    peer = Peer()
    peer.handle(Learn(b"named"))
    peer.handle(DialFailed(b"named"))
    peer.link(1, 2, b"named", dialled=False)
    dials_of(peer, [], seconds=seconds)
    outputs = peer.link(2, 3, None, dialled=False)
    claim = Peers(((key(2).peer_id, b"named"),))
    assert (claim in sent_messages(outputs, Peers, 2)) == is_shared


@pytest.mark.parametrize(("address", "is_introduced"), [(b"regular", False), (b"free", True)])
def test_claim_is_introduced_unless_an_absent_regular_holds_the_address(address, is_introduced):
    peer = Peer()
    peer.link(3, 4, None, dialled=False)
    peer.link(1, 2, b"regular", dialled=True)
    dials_of(peer, [], seconds=15)
    peer.handle(LinkDown(1, "reset"))
    peer.link(2, 3, address, dialled=False)
    outputs = []
    for _ in range(40):
        peer.now_us += 1_000_000
        outputs += peer.receive(2, ping()) + peer.receive(3, ping()) + peer.handle(TimerFired())
    introduction = Peers(((key(3).peer_id, address),))
    assert (introduction in sent_messages(outputs, Peers, 3)) == is_introduced


def test_claim_of_an_absent_regulars_address_is_not_shared():
    peer = Peer()
    peer.link(1, 2, b"regular", dialled=True)
    dials_of(peer, [], seconds=15)
    peer.handle(LinkDown(1, "reset"))
    peer.link(2, 3, b"regular", dialled=False)
    dials_of(peer, [], seconds=15)
    samples = sent_messages(peer.link(3, 4, None, dialled=False), Peers, 3)
    assert not any((key(3).peer_id, b"regular") in sample.peers for sample in samples)


@pytest.mark.parametrize(
    ("dialled", "dead", "asks"),
    [
        ([True], [9], True),
        ([True], [], True),
        ([True, False], [9], False),
        ([True] * 4, [], True),
        ([True] * 4, range(9, 14), False),
    ],
)
def test_peer_that_nobody_dials_asks_for_addresses_while_it_would_dial_more(dialled, dead, asks):
    peer = Peer()
    for link, is_dialled in enumerate(dialled, start=1):
        peer.link(link, link + 1, b"peer%d" % link, dialled=is_dialled)
    outputs = peer.receive(1, dead_addresses(dead))
    for _ in range(15):
        peer.now_us += 1_000_000
        for link in peer.protocol.links:
            outputs += peer.receive(link.id, ping())
        outputs += peer.handle(TimerFired())
    assert (Peers(()) in sent_messages(outputs, Peers)) == asks


@pytest.mark.parametrize(
    ("stay_s", "is_dialled_by_others", "asks"),
    [(15, False, True), (3, False, False), (15, True, False)],
)
def test_peer_behind_nat_asks_at_once_when_it_loses_a_lasting_peer(
    stay_s, is_dialled_by_others, asks
):
    peer = Peer(config=GossipConfig(peers_us=600_000_000))
    peer.link(1, 2, b"server", dialled=not is_dialled_by_others)
    peer.link(2, 3, b"before", dialled=True)
    dials_of(peer, [], seconds=stay_s)
    move = Peers(((key(3).peer_id, b"after"),))
    assert not outputs_of(peer.receive(1, move) + peer.handle(TimerFired()), Dial)
    outputs = peer.handle(LinkDown(2, "timed out")) + peer.handle(TimerFired())
    assert (Peers(()) in sent_messages(outputs, Peers, 1)) == asks
    assert [dial.address for dial in outputs_of(peer.receive(1, move), Dial)] == [b"after"]


def test_flapping_peer_makes_us_ask_each_other_link_only_once():
    peer = Peer(config=GossipConfig(peers_us=600_000_000))
    peer.link(1, 2, b"first", dialled=True)
    peer.link(2, 3, b"second", dialled=True)
    peer.link(3, 4, b"flapping", dialled=False)
    dials_of(peer, [], seconds=15)
    outputs = []
    for link in range(3, 20):
        outputs += peer.handle(LinkDown(link, "reset")) + peer.handle(TimerFired())
        peer.now_us += 20_000
        peer.link(link + 1, 4, b"flapping", dialled=False)
    assert sent_messages(outputs, Peers, 1) == sent_messages(outputs, Peers, 2) == [Peers(())]


def throttled_peer(numbers):
    """Return a linked peer at which the addresses with these numbers have often failed."""
    peer = Peer()
    peer.link(1, 2, b"server", dialled=True)
    peer.receive(1, dead_addresses(numbers))
    for number in [*numbers] * 10:
        peer.handle(DialFailed(b"dead%d" % number))
    return peer


def offer(peer, number):
    """Return the number of dials that an offered address causes. They fail."""
    dials = outputs_of(peer.handle(Learn(b"dead%d" % number, key(number).peer_id)), Dial)
    for dial in dials:
        peer.handle(DialFailed(dial.address))
    return len(dials)


def test_offered_address_skips_backoff_and_throttle_but_not_with_each_repetition():
    peer = throttled_peer(range(10, 20))
    assert [offer(peer, 10) for _ in range(3)] == [1, 0, 0]


def test_flood_of_offers_causes_eight_dials():
    peer = throttled_peer(range(10, 20))
    assert sum(offer(peer, number) for number in range(10, 60)) == 8


def test_untried_address_precedes_failing_ones_in_a_small_book():
    peer = throttled_peer(range(10, 22))
    dials_of(peer, [], seconds=45)
    outputs = peer.receive(1, dead_addresses([30]))
    assert b"dead30" in dials_of(peer, outputs, seconds=150)[:2]


def peer_behind_nat():
    """Return a peer that has dialled all four links that it may in a large network."""
    peer = Peer()
    for number in range(2, 6):
        peer.link(number, number, b"server%d" % number, dialled=True)
    peer.receive(2, dead_addresses(range(100, 120)))
    return peer


def test_peer_without_a_link_to_spare_tries_its_bootstrap_addresses_in_turn():
    peer = peer_behind_nat()
    outputs = peer.handle(Learn(b"one")) + peer.handle(Learn(b"two"))
    assert dials_of(peer, outputs, seconds=180)[:4] == [b"one", b"two", b"one", b"two"]
    assert len(peer.protocol.links) == 4


@pytest.mark.parametrize("state", ["linked", "crowded"])
def test_bootstrap_address_is_not_probed_while_it_is_linked_or_crowded(state):
    peer = peer_behind_nat()
    peer.handle(Learn(b"named"))
    if state == "linked":
        peer.link(6, 6, b"named", dialled=True)
    else:
        peer.protocol.address_book.mark_crowded(b"named", peer.now_us)
    assert dials_of(peer, [], seconds=90) == []
