"""Deterministic discrete-event simulator: runs the real protocol code without trio or I/O.

Use ``Cluster`` in property tests and experiments. It simulates thousands of peers with partitions,
crashes and Byzantine faults, reproducibly from one seed and without sleeping.
"""

from gossipbook.replica.stand_ins import peer_key
from gossipbook.sim import adversaries, checkers
from gossipbook.sim.arrivals import Arrival
from gossipbook.sim.cluster import Cluster, ClusterReport, PeerReport
from gossipbook.sim.sent_message import SentMessage
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.transport.link_model import Link

__all__ = [
    "Arrival",
    "Cluster",
    "ClusterReport",
    "Link",
    "PeerReport",
    "SentMessage",
    "SimulatedPeer",
    "adversaries",
    "checkers",
    "peer_key",
]
