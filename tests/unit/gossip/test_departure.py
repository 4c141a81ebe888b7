"""A departing peer waits for its links to confirm its entries."""

from support.protocol_driver import Peer, key, sent_messages

from gossipbook.gossip.anti_entropy import AllHeads, GetHeads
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
