"""The timing with which a witness seeks another one, opens a tunnel to it, and redials it."""

from reference.authors import GENESIS, START_MS
from support.protocol_driver import Peer, key, outputs_of, sent_messages

from gossipbook.genesis import Genesis
from gossipbook.gossip.capabilities import Capability, ping_token
from gossipbook.gossip.interface import (
    Dial,
    DialFailed,
    Learn,
    LinkDown,
    LinkUp,
    OpenTunnel,
    TimerFired,
    TunnelFailed,
)
from gossipbook.gossip.peering import Ping
from gossipbook.gossip.tunnels import LONGEST_RETRY_US, SEEK_US, Seeking, TunnelCall
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.protocol.wiring import TransportTraits
from gossipbook.randomness import SeededRandom

OWN, OTHER, RELAY = (key(number).peer_id for number in (1, 2, 3))
RELAY_LINK, TUNNEL = 1, 2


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
        flags = Capability.LEDGER | Capability.SEEKING | Capability.RELAY
        self.receive(RELAY_LINK, Ping(ping_token(flags, 1), 0))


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
