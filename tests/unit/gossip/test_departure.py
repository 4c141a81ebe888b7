"""A departing peer waits for its links to confirm its entries."""

from reference.authors import TestAuthor, at
from support.protocol_driver import Peer, key, sent_messages

from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.interface import Depart


def test_departure_keeps_asking_until_every_link_has_confirmed():
    peer = Peer()
    peer.submit(5)
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    departure = peer.protocol.departure
    confirmation = AllHeads((peer.protocol.replica.head(key(1).peer_id),))
    peer.handle(Depart())
    assert departure.unconfirmed() == range(1)
    peer.receive(1, confirmation)
    assert not departure.unconfirmed() and not departure.is_complete
    retries = peer.wait(50_000)
    assert [len(sent_messages(retries, GetHeads, link)) for link in (1, 2)] == [0, 1]
    peer.receive(2, confirmation)
    assert departure.is_complete


def add_log(peer, number):
    """Give a peer the log of another key, and return its head."""
    entry = TestAuthor(number).write(hlc=at(10))
    peer.protocol.replica.add([entry], local_ms=peer.protocol.local_ms)
    return peer.protocol.replica.head(entry.author)


def test_equal_parts_confirm_their_logs_unless_the_request_predates_them():
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    add_log(peer, 20)
    (early,) = sent_messages(peer.receive(1, Compare(b"z" * 32, 2_000, 0, 0, 0, 0, ())), GetHeads)
    add_log(peer, 21)
    (request,) = sent_messages(peer.handle(Depart()), GetHeads)
    peer.receive(1, AllHeads((), parts=0, version=early.version))
    assert not peer.protocol.departure.is_complete
    peer.receive(1, AllHeads((), parts=0, version=request.version))
    assert peer.protocol.departure.is_complete


def test_log_in_a_differing_part_or_beyond_the_page_stays_unconfirmed():
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    low, high = sorted([add_log(peer, 20), add_log(peer, 21)])
    departure = peer.protocol.departure
    (request,) = sent_messages(peer.handle(Depart()), GetHeads)
    first = AllHeads((), 1 << low.author[0], end=high.author, version=request.version)
    assert sent_messages(peer.receive(1, first), News)[0].heads == (low,)
    peer.receive(1, first._replace(heads=(low,)))
    assert not departure.is_complete
    peer.receive(1, first._replace(start=high.author, end=b""))
    assert departure.is_complete


def test_log_that_we_write_is_asked_for_by_itself():
    peer = Peer()
    peer.submit(5)
    peer.link(1, 2, b"two", dialled=True)
    (request,) = sent_messages(peer.handle(Depart()), GetHeads)
    assert (request.start, request.limit) == (key(1).peer_id, 1)


def test_earlier_log_of_our_key_stays_unconfirmed_although_it_was_pushed():
    peer = Peer()
    peer.submit(5)
    peer.link(1, 2, b"two", dialled=True)
    replica, (link,) = peer.protocol.replica, peer.protocol.links
    earlier = TestAuthor(1).further(1).write(hlc=at(10))
    assert earlier.key == key(1).peer_id
    replica.add([earlier], local_ms=peer.protocol.local_ms)
    peer.handle(Depart())
    peer.protocol._fetching.record_sent(link, earlier.author, 1)
    peer.receive(1, AllHeads((), parts=0, end=b"\0"))
    peer.receive(1, News((), (replica.head(key(1).peer_id),)))
    assert not peer.protocol.departure.is_complete
    peer.receive(1, News((), (replica.head(earlier.author),)))
    assert peer.protocol.departure.is_complete


def test_repeated_departure_covers_the_logs_that_have_arrived_since():
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    head = add_log(peer, 20)
    peer.handle(Depart())
    peer.receive(1, AllHeads((head,)))
    add_log(peer, 21)
    peer.handle(Depart())
    assert not peer.protocol.departure.is_complete


def test_log_that_a_page_omits_from_its_own_part_stays_unconfirmed():
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    head = add_log(peer, 20)
    (request,) = sent_messages(peer.handle(Depart()), GetHeads)
    peer.receive(1, AllHeads((), 1 << head.author[0], version=request.version))
    assert not peer.protocol.departure.is_complete
