"""When a comparison of frontiers leads to an exchange of heads."""

from support.protocol_driver import Peer, sent_messages

from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.framework.config import GossipConfig


def test_only_every_eighth_comparison_exchanges_heads_while_recent_cuts_agree():
    peer = Peer(config=GossipConfig(small_frontier_limit=0))
    peer.now_us += 10_000_000
    peer.link(1, 2, b"two", dialled=True)
    cuts = peer.protocol.replica.cuts.recent(local_ms=peer.protocol.local_ms, count=1)
    theirs = Compare(b"z" * 32, 2, 0, 0, 0, 0, tuple(cuts))
    exchanges = [len(sent_messages(peer.receive(1, theirs), AllHeads)) for _ in range(16)]
    assert exchanges == 2 * [0, 0, 0, 0, 0, 0, 0, 1]


def test_different_frontiers_with_equally_many_authors_exchange_heads():
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    theirs = Compare(b"z" * 32, len(peer.protocol.replica.frontier), 0, 0, 0, 0, ())
    assert len(sent_messages(peer.receive(1, theirs), AllHeads)) == 1
