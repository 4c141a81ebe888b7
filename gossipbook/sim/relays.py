"""Simulated NAT traversal: the counterpart of the transport's tunnels and ``peer/junction.py``.

A tunnel links two witnesses through a relay peer. It consists of two connections (legs), each with
its own latency, loss and bandwidth. The relay copies frames between the legs, bypassing its own
protocol. A tunnel is thus affected by every fault of either leg or of the relay::

    OpenTunnel --dial--> the leg waits, the relay calls --other leg--> handshake --> LinkUp, twice
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from gossipbook.gossip import interface as gossip
from gossipbook.gossip.interface import LinkId
from gossipbook.gossip.tunnels import BURST_US, CALL_AGAIN_US, WAIT_US
from gossipbook.identity import PeerId
from gossipbook.sim.connection import Connection
from gossipbook.sim.counters import ClusterCounters
from gossipbook.sim.network import Network
from gossipbook.sim.scheduler import Scheduler
from gossipbook.sim.simulated_peer import SimulatedPeer


@dataclass(slots=True)
class _RateLimit:
    busy_until_us: int = 0

    def take(self, size_bytes: int, bytes_per_s: int, now_us: int) -> int:
        """Charge these bytes to the rate limit, and return how many microseconds to delay them. The
        result is negative while the burst allowance lasts.
        """
        start_us = max(self.busy_until_us, now_us)
        self.busy_until_us = start_us + size_bytes * 1_000_000 // bytes_per_s
        return start_us - now_us - BURST_US


@dataclass(slots=True, eq=False)
class _Leg:
    """One witness's half of a tunnel, created by its ``OpenTunnel`` request."""

    peer: SimulatedPeer
    caller: PeerId  # the peer's id in this incarnation
    incarnation: int
    request: gossip.OpenTunnel
    is_answered: bool = False  # with LinkUp or TunnelFailed
    last_active_us: int = 0
    other: _Leg | None = None
    connection: Connection | None = None  # from the witness to the relay, once established
    rate: _RateLimit = field(default_factory=_RateLimit)

    @property
    def is_opening(self) -> bool:
        return not self.is_answered and self.peer.incarnation == self.incarnation


@dataclass(slots=True)
class _Junction:
    """The tunnel state of one incarnation of a relay."""

    legs: dict[tuple[PeerId, PeerId], _Leg] = field(default_factory=dict)  # by caller and target
    by_link: dict[LinkId, _Leg] = field(default_factory=dict)  # of established tunnels
    rate: _RateLimit = field(default_factory=_RateLimit)
    relayed_bytes: int = 0


class Relays:
    """All tunnels of a cluster."""

    def __init__(
        self,
        *,
        network: Network,
        scheduler: Scheduler,
        counters: ClusterCounters,
        deliver: Callable[[SimulatedPeer, gossip.Input], None],
    ) -> None:
        self._network = network
        self._scheduler = scheduler
        self._counters = counters
        self._deliver = deliver
        self._junctions: dict[int, _Junction] = defaultdict(_Junction)

    def relayed(self, relay: SimulatedPeer) -> tuple[int, int]:
        """Return the number of tunnels through a peer, and the bytes relayed since its start."""
        junction = self._junctions[relay.index]
        return len(junction.by_link) // 2, junction.relayed_bytes

    def carries(self, relay: SimulatedPeer, link: LinkId) -> bool:
        """Return whether this connection of a relay is one half of a tunnel that it forwards."""
        return link in self._junctions[relay.index].by_link

    def stop(self, relay: SimulatedPeer, *, orderly: bool) -> None:
        """Close the tunnels through a relay that is stopping. If the relay crashed, the witnesses
        are not notified.
        """
        for leg in list(self._junctions[relay.index].legs.values()) if orderly else ():
            self._end(relay, leg)
        self._junctions.pop(relay.index, None)

    # ---------------------------------------------------------------- opening

    def open(self, peer: SimulatedPeer, request: gossip.OpenTunnel) -> None:
        """Dial the relay. ``LinkUp`` or ``TunnelFailed`` follows within the request's timeout."""
        leg = _Leg(peer, peer.peer_id, peer.incarnation, request)
        self._scheduler.call_later(request.timeout_us, lambda: self._fail(leg))
        relay = self._network.peer_at(request.address)
        if relay is not None and self._network.can_dial(peer, relay):
            delay_us = self._network.handshake_us(peer, relay)
            self._scheduler.call_later(delay_us, lambda: self._arrive(relay, leg))

    def _arrive(self, relay: SimulatedPeer, leg: _Leg) -> None:
        if not (leg.is_opening and self._network.can_dial(leg.peer, relay)):
            return
        if not self._admits(relay, leg):
            self._fail(leg)
            return
        legs, pair = self._junctions[relay.index].legs, _pair(leg)
        if pair in legs:
            self._end(relay, legs[pair])
        legs[pair], leg.last_active_us = leg, self._scheduler.now_us
        self._expire(relay, leg)
        other = self._waiting(relay, leg)
        if other is None:
            self._call(relay, leg)
            return
        leg.other, other.other = other, leg
        delay_us = sum(self._network.handshake_us(end.peer, relay) for end in (leg, other))
        self._later(delay_us, relay, leg, self._splice)

    def _admits(self, relay: SimulatedPeer, leg: _Leg) -> bool:
        """Return whether a witness can connect to the relay, and the relay accepts its tunnel."""
        if not (
            relay.alive
            and (relay.peer_id, relay.network) == (leg.request.relay, leg.peer.network)
            and leg.peer.running.may_link(relay.peer_id, dialled=True)
        ):
            return False
        legs, is_awaited = self._junctions[relay.index].legs, self._waiting(relay, leg) is not None
        return (
            relay.running.tunnels.refusal_reason(*_pair(leg), legs, is_awaited=is_awaited) is None
        )

    def _waiting(self, relay: SimulatedPeer, leg: _Leg) -> _Leg | None:
        """Return the other witness's half of the same tunnel, if it is waiting to be paired."""
        other = self._junctions[relay.index].legs.get((leg.request.witness, leg.caller))
        return other if other and other.is_opening and other.other is None else None

    def _call(self, relay: SimulatedPeer, leg: _Leg) -> None:
        if leg.other is None and not leg.is_opening:
            self._end(relay, leg)
        elif leg.other is None:
            self._deliver(relay, gossip.TunnelRequested(*_pair(leg)))
            self._later(CALL_AGAIN_US, relay, leg, self._call)

    def _splice(self, relay: SimulatedPeer, leg: _Leg) -> None:
        """Complete the end-to-end handshake, and report the link to both witnesses."""
        other = leg.other
        assert other is not None
        if any(self._network.is_cut_either_way(end.peer, relay) for end in (leg, other)):
            return  # both time out
        if not (leg.is_opening and other.is_opening):
            self._end(relay, leg)
            return
        ups = []
        for near, far in ((leg, other), (other, leg)):
            near.connection = connection = self._network.new_connection(near.peer, relay)
            near.is_answered, connection.beyond = True, far.peer.index
            link, relay_link = (end.link for end in connection.ends)
            near.peer.connections[link] = connection
            self._junctions[relay.index].by_link[relay_link] = near
            process = far.incarnation.to_bytes(8)
            up = gossip.LinkUp(link, far.peer.peer_id, None, False, process, relay.peer_id)
            ups.append((near.peer, up))
        for peer, up in ups:
            self._deliver(peer, up)

    def _fail(self, leg: _Leg) -> None:
        if leg.is_opening:
            leg.is_answered = True
            failed = gossip.TunnelFailed(leg.request.witness, leg.request.relay)
            self._deliver(leg.peer, failed)

    # ---------------------------------------------------------------- copying and closing

    def forward(self, relay: SimulatedPeer, link: LinkId, data: bytes) -> None:
        """Forward a frame from one half of a tunnel to the other, subject to the relay's rate
        limits.
        """
        junction, now_us = self._junctions[relay.index], self._scheduler.now_us
        leg, config = junction.by_link[link], relay.running.config
        if not relay.running.tunnels.may_relay(*_pair(leg)):
            self._end(relay, leg)
            return
        leg.last_active_us = now_us

        def send(relay: SimulatedPeer, leg: _Leg) -> None:
            assert leg.other is not None and leg.other.connection is not None
            junction.relayed_bytes += len(data)
            self._counters.relayed_bytes += len(data)
            connection = leg.other.connection
            self._network.send(relay, connection, gossip.Send(connection.ends[1].link, data, False))

        pause_us = max(
            leg.rate.take(len(data), config.tunnel_bytes_per_s, now_us),
            junction.rate.take(len(data), config.relay_bytes_per_s, now_us),
        )
        self._later(max(0, pause_us), relay, leg, send)

    def on_closed(self, relay: SimulatedPeer, link: LinkId) -> None:
        """Close a tunnel after one of its two connections to the relay was closed or reset."""
        leg = self._junctions[relay.index].by_link[link]
        self._later(0, relay, leg, self._end)  # after the frames received earlier

    def _expire(self, relay: SimulatedPeer, leg: _Leg) -> None:
        left_us = leg.last_active_us + WAIT_US - self._scheduler.now_us
        if left_us > 0:
            self._later(left_us, relay, leg, self._expire)
        else:
            self._end(relay, leg)

    def _end(self, relay: SimulatedPeer, leg: _Leg) -> None:
        """Close one half of a tunnel, and the other half if they are paired."""
        junction = self._junctions[relay.index]
        for end in (leg, leg.other):
            if end is None or junction.legs.get(_pair(end)) is not end:
                continue
            del junction.legs[_pair(end)]
            if end.connection is not None:
                del junction.by_link[end.connection.ends[1].link]
                self._network.send_close(relay, end.connection)
            elif not self._network.partition.cuts(relay.index, end.peer.index):
                self._fail(end)

    def _later(
        self,
        delay_us: int,
        relay: SimulatedPeer,
        leg: _Leg,
        action: Callable[[SimulatedPeer, _Leg], None],
    ) -> None:
        """Call ``action`` after a delay, if the relay still has this half of the tunnel."""

        def act() -> None:
            if self._junctions[relay.index].legs.get(_pair(leg)) is leg:
                action(relay, leg)

        self._scheduler.call_later(delay_us, act)


def _pair(leg: _Leg) -> tuple[PeerId, PeerId]:
    return leg.caller, leg.request.witness
