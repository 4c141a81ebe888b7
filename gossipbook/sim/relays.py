"""Simulated NAT traversal: stands in for the transport's tunnels and ``peer/final/forwarder.py``.

A tunnel links two witnesses through a relay peer. It consists of two connections (legs), each with
its own latency, loss and bandwidth. The relay copies frames between the legs, bypassing its own
protocol. A tunnel is thus affected by every fault of either leg or of the relay::

    OpenTunnel --dial--> the leg waits, the relay calls --other leg--> handshake --> LinkUp, twice
"""

from collections.abc import Callable
from functools import partial

from gossipbook.finality.overlay.junction import CALL_AGAIN_US, Junction, JunctionLeg
from gossipbook.gossip.framework import interface
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.sim.connection import Connection
from gossipbook.sim.counters import ClusterCounters
from gossipbook.sim.network import Network
from gossipbook.sim.scheduler import Scheduler
from gossipbook.sim.simulated_peer import SimulatedPeer


class _Leg(JunctionLeg):
    """One witness's half of a tunnel, created by its ``OpenTunnel`` request."""

    relay: _Relay  # set when the relay accepts the leg

    def __init__(
        self, peer: SimulatedPeer, request: interface.OpenTunnel, on_close: Callable[[_Leg], None]
    ) -> None:
        super().__init__(caller=peer.peer_id, target=request.witness)
        self.peer = peer
        self.incarnation = peer.incarnation
        self.request = request
        self.is_answered = False  # with LinkUp or TunnelFailed
        self.connection: Connection | None = None  # from the witness to the relay, once established
        self._on_close = on_close

    def is_waiting(self) -> bool:
        return not self.is_answered and self.peer.incarnation == self.incarnation

    def close(self) -> None:
        self._on_close(self)


class _Relay:
    """The tunnel state of one incarnation of a relay."""

    def __init__(self, peer: SimulatedPeer) -> None:
        self.peer = peer
        self.junction = Junction[_Leg](peer._final_view.finality.tunnels, peer.running.config)
        self.by_link: dict[LinkId, _Leg] = {}  # of established tunnels
        self.relayed_bytes = 0


class Relays:
    """All tunnels of a cluster."""

    def __init__(
        self,
        *,
        network: Network,
        scheduler: Scheduler,
        counters: ClusterCounters,
        deliver: Callable[[SimulatedPeer, interface.Input], None],
    ) -> None:
        self._network = network
        self._scheduler = scheduler
        self._counters = counters
        self._deliver = deliver
        self._relays: dict[int, _Relay] = {}  # by index, for running peers

    def relayed(self, peer: SimulatedPeer) -> tuple[int, int]:
        """Return the number of tunnels through a peer, and the bytes relayed since its start."""
        relay = self._relays.get(peer.index)
        return (0, 0) if relay is None else (relay.junction.tunnel_count, relay.relayed_bytes)

    def carries(self, peer: SimulatedPeer, link: LinkId) -> bool:
        """Return whether this connection of a peer is one half of a tunnel that it forwards."""
        relay = self._relays.get(peer.index)
        return relay is not None and link in relay.by_link

    def stop(self, peer: SimulatedPeer, *, orderly: bool) -> None:
        """Close the tunnels through a peer that is stopping. If the peer crashed, the witnesses
        are not notified.
        """
        relay = self._relays.pop(peer.index, None)
        if relay is None:
            return
        if orderly:
            for leg in list(relay.junction.legs.values()):
                relay.junction.remove(leg)
        else:
            relay.junction.legs.clear()

    def _relay_of(self, peer: SimulatedPeer) -> _Relay:
        if peer.index not in self._relays:
            self._relays[peer.index] = _Relay(peer)
        return self._relays[peer.index]

    # ---------------------------------------------------------------- opening

    def open(self, peer: SimulatedPeer, request: interface.OpenTunnel) -> None:
        """Dial the relay. ``LinkUp`` or ``TunnelFailed`` follows within the request's timeout."""
        leg = _Leg(peer, request, self._close)
        self._scheduler.call_later(request.timeout_us, lambda: self._fail(leg))
        dialled = self._network.peer_at(request.address)
        if dialled is not None and self._network.can_dial(peer, dialled):
            delay_us = self._network.handshake_us(peer, dialled)
            self._scheduler.call_later(delay_us, lambda: self._arrive(dialled, leg))

    def _arrive(self, dialled: SimulatedPeer, leg: _Leg) -> None:
        if not (leg.is_waiting() and self._network.can_dial(leg.peer, dialled)):
            return
        if not self._admits(dialled, leg):
            self._fail(leg)
            return
        leg.relay = self._relay_of(dialled)
        leg.relay.junction.add(leg, self._scheduler.now_us)
        self._expire(leg)
        if leg.other is None:
            self._call(leg)
            return
        delay_us = sum(self._network.handshake_us(half.peer, dialled) for half in (leg, leg.other))
        self._later(delay_us, leg, self._splice)

    def _admits(self, dialled: SimulatedPeer, leg: _Leg) -> bool:
        """Return whether a witness can connect to the relay, and the relay accepts its tunnel."""
        return (
            dialled.alive
            and (dialled.peer_id, dialled.network) == (leg.request.relay, leg.peer.network)
            and leg.peer.running.may_link(dialled.peer_id, dialled=True)
            and self._relay_of(dialled).junction.refusal_reason(leg) is None
        )

    def _call(self, leg: _Leg) -> None:
        """Ask the target witness to connect, until it has or the caller gives up."""
        if leg.other is not None:
            return
        if leg.is_waiting():
            self._deliver(leg.relay.peer, interface.TunnelRequested(leg.caller, leg.target))
            self._later(CALL_AGAIN_US, leg, self._call)
        else:
            leg.relay.junction.remove(leg)

    def _splice(self, leg: _Leg) -> None:
        """Complete the end-to-end handshake, and report the link to both witnesses."""
        relay, other = leg.relay, leg.other
        assert other is not None
        if any(self._network.is_cut_either_way(half.peer, relay.peer) for half in (leg, other)):
            return  # both time out
        if not (leg.is_waiting() and other.is_waiting()):
            relay.junction.remove(leg)
            return
        ups = []
        for near, far in ((leg, other), (other, leg)):
            near.connection = connection = self._network.new_connection(near.peer, relay.peer)
            near.is_answered, connection.beyond = True, far.peer.index
            link, relay_link = (end.link for end in connection.ends)
            near.peer.connections[link] = connection
            relay.by_link[relay_link] = near
            process = far.incarnation.to_bytes(8)
            up = interface.LinkUp(link, far.peer.peer_id, None, False, process, relay.peer.peer_id)
            ups.append((near.peer, up))
        for peer, up in ups:
            self._deliver(peer, up)

    def _fail(self, leg: _Leg) -> None:
        if leg.is_waiting():
            leg.is_answered = True
            self._deliver(leg.peer, interface.TunnelFailed(leg.target, leg.request.relay))

    # ---------------------------------------------------------------- copying and closing

    def forward(self, peer: SimulatedPeer, link: LinkId, data: bytes) -> None:
        """Forward a frame from one half of a tunnel to the other, subject to the relay's rate
        limits.
        """
        relay, now_us = self._relays[peer.index], self._scheduler.now_us
        leg = relay.by_link[link]
        if (other := relay.junction.route(leg, now_us)) is not None:
            pause_us = relay.junction.pause_us(leg, now_us)
            relay.junction.charge(leg, len(data), now_us)
            self._later(pause_us, other, partial(self._send, data=data))

    def _send(self, leg: _Leg, data: bytes) -> None:
        assert leg.connection is not None
        leg.relay.relayed_bytes += len(data)
        self._counters.relayed_bytes += len(data)
        _, relay_end = leg.connection.ends
        send = interface.Send(relay_end.link, data, droppable=False)
        self._network.send(leg.relay.peer, leg.connection, send)

    def on_closed(self, peer: SimulatedPeer, link: LinkId) -> None:
        """Close a tunnel after one of its two connections to the relay was closed or reset."""
        leg = self._relays[peer.index].by_link[link]
        self._later(0, leg, leg.relay.junction.remove)  # after the frames received earlier

    def _expire(self, leg: _Leg) -> None:
        left_us = leg.deadline_us - self._scheduler.now_us
        if left_us > 0:
            self._later(left_us, leg, self._expire)
        else:
            leg.relay.junction.remove(leg)

    def _close(self, leg: _Leg) -> None:
        """Notify the witness of a leg that the junction has removed."""
        relay = leg.relay
        if leg.connection is not None:
            _, relay_end = leg.connection.ends
            del relay.by_link[relay_end.link]
            self._network.send_close(relay.peer, leg.connection)
        elif not self._network.partition.cuts(relay.peer.index, leg.peer.index):
            self._fail(leg)

    def _later(self, delay_us: int, leg: _Leg, action: Callable[[_Leg], None]) -> None:
        """Call ``action`` after a delay, if the relay still has this leg."""

        def act() -> None:
            if leg in leg.relay.junction:
                action(leg)

        self._scheduler.call_later(delay_us, act)
