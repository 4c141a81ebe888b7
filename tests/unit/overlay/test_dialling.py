"""How many peers are dialled at once."""

from support.protocol_driver import Peer, key, outputs_of

from gossipbook.framework.config import GossipConfig
from gossipbook.framework.interface import Dial, Learn


def test_pending_dials_count_towards_the_link_target():
    peer = Peer(config=GossipConfig(link_target=4))
    peer.link(1, 2, None, dialled=False)
    learned = [Learn(b"peer%d" % number, key(number).peer_id) for number in range(3, 7)]
    assert [len(outputs_of(peer.handle(learn), Dial)) for learn in learned] == [1, 1, 1, 0]
