"""A backport of ``Cluster.arrivals`` for older packages (``--against``).

The backport overrides private methods of the older simulator. This is safe because old versions no
longer change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

import gossipbook as gb
from gossipbook.gossip.interface import Input, Received, Submitted, Verified, Verify

if TYPE_CHECKING:
    from gossipbook.sim import Arrival
else:

    class Arrival(NamedTuple):
        """An entry's first arrival at a peer, as ``gb.sim.Arrival``."""

        peer: int
        at_s: float
        sender: int | None
        hops: int


class OlderCluster(gb.sim.Cluster):
    """A cluster that records when each entry first reaches each peer."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._current_sender: int | None = None
        self._sender_by_token: dict[
            tuple[int, int], int | None
        ] = {}  # by peer and verification token
        self._reached: dict[tuple[gb.PeerId, int], dict[int, Arrival]] = {}  # by author and seq
        self._in_flight: set[tuple[gb.PeerId, int]] = set()
        super().__init__(*arguments, **options)

    def arrivals(self, receipt: gb.Receipt) -> tuple[Arrival, ...]:
        """Return the arrivals of a receipt's entry, oldest first."""
        key = receipt.command_id.author, receipt.command_id.seq
        return tuple(self._reached[key].values())

    def _submitted(self, peer: gb.sim.SimulatedPeer, submitted: Submitted) -> None:
        super()._submitted(peer, submitted)
        key = peer.peer_id, submitted.seq
        if key not in self._reached:
            self._reached[key] = {peer.index: Arrival(peer.index, self.now, None, 0)}
            self._in_flight.add(key)

    def _give(self, peer: gb.sim.SimulatedPeer, event: Input) -> None:
        sender = None
        if isinstance(event, Received) and event.link in peer.connections:
            first, second = peer.connections[event.link].ends
            sender = second.peer if first.peer == peer.index else first.peer
        elif isinstance(event, Verified):
            sender = self._sender_by_token.pop((peer.index, event.token), None)
        self._current_sender = sender
        super()._give(peer, event)
        if sender is None or not peer.alive:
            return
        for author, seq in list(self._in_flight):
            arrivals = self._reached[author, seq]
            if peer.index in arrivals or peer.replica.head(author).length <= seq:
                continue
            hops = arrivals[sender].hops + 1 if sender in arrivals else 1
            arrivals[peer.index] = Arrival(peer.index, self.now, sender, hops)
            if len(arrivals) >= len(self.peers):
                self._in_flight.discard((author, seq))

    def _verify(self, peer: gb.sim.SimulatedPeer, verify: Verify) -> None:
        self._sender_by_token[peer.index, verify.token] = self._current_sender
        super()._verify(peer, verify)
