"""``Cluster.arrivals`` for older packages whose simulator lacks it (``--against``).

It uses private parts of these simulators, which never change any more.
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
    """A cluster that notes the arrivals of each entry."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._current_sender: int | None = None
        self._brought_by: dict[tuple[int, int], int | None] = {}  # by peer and token of a check
        self._reached: dict[tuple[gb.PeerId, int], dict[int, Arrival]] = {}  # by author and seq
        self._travelling: set[tuple[gb.PeerId, int]] = set()
        super().__init__(*arguments, **options)

    def arrivals(self, receipt: gb.Receipt) -> tuple[Arrival, ...]:
        """The arrivals of a receipt's entry, in order."""
        key = receipt.command_id.author, receipt.command_id.seq
        return tuple(self._reached[key].values())

    def _submitted(self, peer: gb.sim.SimulatedPeer, submitted: Submitted) -> None:
        super()._submitted(peer, submitted)
        key = peer.peer_id, submitted.seq
        if key not in self._reached:
            self._reached[key] = {peer.index: Arrival(peer.index, self.now, None, 0)}
            self._travelling.add(key)

    def _give(self, peer: gb.sim.SimulatedPeer, what: Input) -> None:
        sender = None
        if isinstance(what, Received) and what.link in peer.connections:
            one, other = peer.connections[what.link].ends
            sender = other.peer if one.peer == peer.index else one.peer
        elif isinstance(what, Verified):
            sender = self._brought_by.pop((peer.index, what.token), None)
        self._current_sender = sender
        super()._give(peer, what)
        if sender is None or not peer.alive:
            return
        for author, seq in list(self._travelling):
            found = self._reached[author, seq]
            if peer.index in found or peer.replica.head(author).length <= seq:
                continue
            hops = found[sender].hops + 1 if sender in found else 1
            found[peer.index] = Arrival(peer.index, self.now, sender, hops)
            if len(found) >= len(self.peers):
                self._travelling.discard((author, seq))

    def _verify(self, peer: gb.sim.SimulatedPeer, verify: Verify) -> None:
        self._brought_by[peer.index, verify.token] = self._current_sender
        super()._verify(peer, verify)
