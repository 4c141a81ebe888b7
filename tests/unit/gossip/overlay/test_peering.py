"""Which new links a peer keeps, asks to link elsewhere, or refuses."""

import pytest
from support.protocol_driver import Peer, key, outputs_of, ping, sent_messages

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import DropLink, Learn
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import StatusFlag, flags_in

LOWER, HIGHER = 2, 3  # the numbers of keys that sort before and after the peer's own


def dropped(outputs):
    return [drop.link for drop in outputs_of(outputs, DropLink)]


def announces(outputs, flag):
    (greeting,) = sent_messages(outputs, Ping)
    return bool(flags_in(greeting.token) & flag)


@pytest.mark.parametrize(
    ("number", "is_first_outbound", "loser"),
    [(LOWER, True, 1), (LOWER, False, 2), (HIGHER, True, 2), (HIGHER, False, 1)],
)
def test_simultaneous_dial_keeps_the_link_that_the_lower_id_dialled(
    number, is_first_outbound, loser
):
    assert key(LOWER).peer_id < key(1).peer_id < key(HIGHER).peer_id
    peer = Peer()
    peer.link(1, number, b"other", dialled=is_first_outbound)
    assert dropped(peer.link(2, number, b"other", dialled=not is_first_outbound)) == [loser]
    assert [link.id for link in peer.protocol.links] == [3 - loser]


@pytest.mark.parametrize(
    ("age_us", "is_silent", "loser"),
    [(3_000_000, False, 2), (3_000_001, False, 1), (1_500_000, True, 2), (1_750_000, True, 1)],
)
def test_dial_from_a_higher_id_replaces_only_an_old_or_stale_link(age_us, is_silent, loser):
    peer = Peer()
    peer.link(1, HIGHER, b"other", dialled=True)
    if is_silent:
        peer.wait(age_us)
    else:
        peer.now_us += age_us
        peer.receive(1, ping())
    assert dropped(peer.link(2, HIGHER, b"other", dialled=False)) == [loser]


def test_first_ping_asks_only_inbound_links_beyond_the_limit_to_link_elsewhere():
    peer = Peer(config=GossipConfig(link_limit=1))
    assert not announces(peer.link(1, 2, b"two", dialled=False), StatusFlag.CROWDED)
    assert announces(peer.link(2, 3, b"three", dialled=False), StatusFlag.CROWDED)
    assert [link.id for link in peer.protocol.links if link.is_excess] == [2]
    assert not announces(peer.link(3, 4, b"four", dialled=True), StatusFlag.CROWDED)


def test_full_peer_gives_other_addresses_to_the_peer_that_it_refuses():
    peer = Peer(config=GossipConfig(link_limit=1, crowd_limit=1))
    peer.link(1, 2, b"two", dialled=True)
    outputs = peer.link(2, 3, b"three", dialled=False)
    assert sent_messages(outputs, Peers, 2) == [Peers(((key(2).peer_id, b"two"),))]
    assert announces(outputs, StatusFlag.FULL) and dropped(outputs) == [2]


@pytest.mark.parametrize(
    ("link_target", "knows_another", "expected"), [(2, True, [1]), (3, True, []), (2, False, [])]
)
def test_outbound_link_is_renewed_at_the_link_target_if_another_peer_is_known(
    link_target, knows_another, expected
):
    peer = Peer(config=GossipConfig(link_target=link_target, renew_us=10_000))
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=False)
    if knows_another:
        peer.handle(Learn(b"four", key(4).peer_id))
    assert dropped(peer.wait(20_000)) == expected
