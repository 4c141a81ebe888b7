"""A seeded world without trio: the same protocol objects on a heap of simulated events.

``Cluster`` is the world. Use it in property tests and experiments: thousands of peers, partitions,
crashes and cheats, all from one seed, with nothing that sleeps.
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
