"""How a witness seeks another one, opens a tunnel to it, and redials it."""

import pytest
from reference.authors import GENESIS, START_MS
from support.protocol_driver import Peer, key, outputs_of, sent_messages

from gossipbook.errors import ProtocolViolation
from gossipbook.finality.overlay.tunnels import (
    HIGHER_KEY_WAITS_US,
    LONGEST_RETRY_US,
    SEEK_US,
    Seeking,
    TunnelCall,
)
from gossipbook.genesis import Genesis
from gossipbook.gossip.components import TransportTraits
from gossipbook.gossip.framework.interface import (
    Dial,
    DialFailed,
    DropLink,
    Learn,
    LinkDown,
    LinkUp,
    OpenTunnel,
    TimerFired,
    TunnelFailed,
)
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.randomness import SeededRandom

OWN, OTHER, RELAY = (key(number).peer_id for number in (1, 2, 3))
RELAY_LINK, TUNNEL, DIRECT_LINK = 1, 2, 3


class Witness(Peer):
    """One of two witnesses, whose transport can open tunnels."""

    def __init__(self):
        super().__init__()
        self.protocol = GossipProtocol(
            Genesis("tunnels", GENESIS.markets, start=START_MS, witnesses=[OWN, OTHER]),
            key(1),
            random=SeededRandom(1),
            transport=TransportTraits(opens_tunnels=True),
        )
        self.outputs = self.protocol.start(self.now())

    def link_to_relay(self):
        self.handle(LinkUp(RELAY_LINK, RELAY, b"relay", dialled=True))
        flags = StatusFlag.RELAY
        self.receive(RELAY_LINK, Ping(ping_token(flags, 1), 0))

    def receive_seeking(self, *, signer):
        seeking = Seeking(OTHER, START_MS, b"", b"", ((RELAY, b"relay"),))
        signature = signer.sign(seeking.signed_bytes(self.protocol.replica.genesis.network_id))
        return self.receive(RELAY_LINK, seeking._replace(signature=signature))


def test_isolated_witness_seeks_as_soon_as_it_has_a_link():
    witness = Witness()
    witness.now_us += SEEK_US
    witness.handle(TimerFired())  # without a link, the next attempt is seconds away
    witness.link_to_relay()
    (seeking,) = sent_messages(witness.wait(SEEK_US // 8), Seeking)
    assert (seeking.witness, seeking.relays) == (OWN, ((RELAY, b"relay"),))


def test_tunnel_timeout_grows_with_consecutive_failures_up_to_fourfold():
    witness = Witness()
    witness.link_to_relay()
    call = TunnelCall(OTHER)
    for timeout_s in 3, 3, 6, 9, 12, 12:
        opened = outputs_of(witness.receive(RELAY_LINK, call), OpenTunnel)
        assert opened == [OpenTunnel(OTHER, RELAY, b"relay", timeout_s * 1_000_000)]
        assert not outputs_of(witness.receive(RELAY_LINK, call), OpenTunnel), "one is opening"
        witness.handle(TunnelFailed(OTHER, RELAY))
        assert not outputs_of(witness.receive(RELAY_LINK, call), OpenTunnel), "it backs off"
        witness.now_us += LONGEST_RETRY_US


def test_lost_tunnel_cancels_the_backoff_of_the_direct_address():
    witness = Witness()
    witness.handle(Learn(b"other", OTHER))
    witness.handle(DialFailed(b"other"))
    tunnel = LinkUp(TUNNEL, OTHER, None, dialled=False, via=RELAY)
    assert not outputs_of(witness.handle(tunnel), Dial)
    assert outputs_of(witness.handle(LinkDown(TUNNEL)), Dial) == [Dial(b"other", OTHER)]


@pytest.mark.parametrize(("age_us", "timeout_s"), [(6_000_000, 6), (6_000_001, 3)])
def test_only_a_stable_tunnel_resets_the_count_of_consecutive_failures(age_us, timeout_s):
    witness = Witness()
    witness.link_to_relay()
    witness.handle(TunnelFailed(OTHER, RELAY))
    witness.handle(LinkUp(TUNNEL, OTHER, None, dialled=False, via=RELAY))
    witness.now_us += age_us
    witness.handle(LinkDown(TUNNEL))
    witness.now_us += LONGEST_RETRY_US
    opened = outputs_of(witness.receive(RELAY_LINK, TunnelCall(OTHER)), OpenTunnel)
    assert opened == [OpenTunnel(OTHER, RELAY, b"relay", timeout_s * 1_000_000)]


@pytest.mark.parametrize(("was_linked", "tunnels"), [(False, 1), (True, 0)])
def test_direct_link_discards_the_untried_relays_of_an_earlier_seeking(was_linked, tunnels):
    witness = Witness()
    witness.link_to_relay()
    witness.receive_seeking(signer=key(2))
    assert outputs_of(witness.receive(RELAY_LINK, TunnelCall(OTHER)), OpenTunnel)
    witness.now_us += HIGHER_KEY_WAITS_US
    if was_linked:
        witness.handle(LinkUp(DIRECT_LINK, OTHER, b"other", dialled=False))
        witness.handle(TimerFired())
        witness.handle(LinkDown(DIRECT_LINK))
    witness.handle(TunnelFailed(OTHER, RELAY))
    witness.now_us += HIGHER_KEY_WAITS_US
    assert len(outputs_of(witness.handle(TimerFired()), OpenTunnel)) == tunnels


def test_seeking_that_its_witness_has_not_signed_is_a_violation():
    witness = Witness()
    witness.link_to_relay()
    (drop,) = outputs_of(witness.receive_seeking(signer=key(3)), DropLink)
    assert drop.link == RELAY_LINK and drop.violation and "invalid signature" in drop.reason


@pytest.mark.parametrize("relay_fields", [[RELAY], 5 * [RELAY, b"relay"]])
def test_seeking_lists_at_most_four_relays_each_with_an_address(relay_fields):
    header = OTHER, START_MS, bytes(64), b""
    assert len(Seeking.read(*header, *4 * [RELAY, b"relay"]).relays) == 4
    with pytest.raises(ProtocolViolation, match="at most 4 pairs"):
        Seeking.read(*header, *relay_fields)
