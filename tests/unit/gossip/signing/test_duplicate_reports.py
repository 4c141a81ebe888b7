"""Reports of another process with our key count once per peer, and briefly outlast their link."""

import pytest
from reference.authors import GENESIS
from support.own_log import WITNESSED
from support.protocol_driver import Peer, key, outputs_of, sent_messages

from gossipbook.gossip.framework.interface import Dial, DialFailed, LinkDown, LinkUp
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import NO_ENTRY
from gossipbook.log.frontier import Head

CONFIRMATION = YourHead(Head(key(1).peer_id, 0, NO_ENTRY))


@pytest.fixture(params=[GENESIS, WITNESSED], ids=["plain", "witness"])
def peer(request):
    """Return a peer whose log link 1 has confirmed. Link 2 has reported a duplicate, and closed."""
    peer = Peer(alone=False, genesis=request.param)
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    peer.receive(1, CONFIRMATION)
    peer.receive(2, KeyInUse())
    peer.handle(LinkDown(2))
    return peer


def run(peer, seconds, links=(1,)):
    """Answer the pings on these links and fail every dial. Return the number of dials."""
    dial_count = 0
    for _ in range(10 * seconds):
        outputs = peer.wait(100_000)
        for link in links:
            for ping in sent_messages(outputs, Ping, link):
                peer.receive(link, Pong(ping.token, peer.now().wall_us))
        for dial in outputs_of(outputs, Dial):
            dial_count += 1
            peer.handle(DialFailed(dial.address, "nobody answers"))
    return dial_count


def test_report_outlasts_its_link_by_ten_seconds_while_its_sender_is_redialled(peer):
    run(peer, 5)
    assert run(peer, 4) >= 2, "the usual back-off has reached 4 s"
    assert "another process uses this key" in str(peer.protocol.submit_obstacle())
    run(peer, 5)
    assert peer.protocol.submit_obstacle() is None


def test_report_ends_when_its_sender_confirms_our_log_on_a_new_link(peer):
    peer.link(3, 3, b"three", dialled=True)
    run(peer, 15, links=(1, 3))
    assert not peer.protocol.own.guard.is_confirmed, "it does not expire while its sender is linked"
    peer.receive(3, CONFIRMATION)
    run(peer, 2, links=(1, 3))
    assert peer.protocol.own.guard.is_confirmed


def test_member_counts_once_however_many_links_it_reports_on(peer):
    for link in (3, 4):
        peer.handle(LinkUp(link, key(3).peer_id, None, dialled=False, process=bytes([link])))
        peer.receive(link, KeyInUse())
    peer.link(5, 4, b"four", dialled=True)
    peer.receive(5, CONFIRMATION)
    run(peer, 2, links=(1, 3, 4, 5))
    assert peer.protocol.own.guard.is_confirmed
