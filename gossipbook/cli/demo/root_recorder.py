"""Records each peer's Merkle root too, for the demo page of a network without witnesses."""

from collections.abc import Hashable
from typing import Any

import gossipbook as gb
from gossipbook.cli.demo.convergence import ConvergenceScenario
from gossipbook.cli.demo.recorder import Recorder, Track
from gossipbook.cli.demo.scenario import Scenario
from gossipbook.peer import inspection


def record(cluster: gb.sim.Cluster, scenario: Scenario) -> Recorder:
    """Start the recorder that fits a scenario on this cluster."""
    if isinstance(scenario, ConvergenceScenario):
        return RootRecorder(cluster, scenario)
    return Recorder(cluster, scenario.orders, scenario.pause_ms)


class RootRecorder(Recorder):
    """A recorder that compares books by their roots while trading pauses.

    Otherwise books are compared by their logs, which would hide a corrupt one.
    """

    def __init__(self, cluster: gb.sim.Cluster, scenario: ConvergenceScenario) -> None:
        super().__init__(cluster, scenario.orders, scenario.pause_ms)
        self.scenario = scenario
        self.trading: Track[bool] = Track()
        self.roots: list[Track[str]] = []
        """Per peer, the first eight hex digits of its root."""

    def record_frame(self) -> None:
        self.trading.record_value(len(self.times_ms), self.scenario.is_trading)
        super().record_frame()

    def root_fields(self) -> dict[str, Any]:
        """Return the additional JSON fields for page.js."""
        return {"roots": [track.fields() for track in self.roots], "trading": self.trading.fields()}

    def _add_peer(self, peer: gb.sim.SimulatedPeer) -> None:
        super()._add_peer(peer)
        self.roots.append(Track())

    def _record_books(self, frame: int, peer: gb.sim.SimulatedPeer) -> None:
        super()._record_books(frame, peer)
        self.roots[peer.index].record_value(frame, inspection.applied_root(peer).hex()[:8])

    def _identify_book(self, peer: gb.sim.SimulatedPeer) -> Hashable:
        if self.scenario.is_trading:
            return super()._identify_book(peer)
        return inspection.applied_root(peer)
