"""Long outages of a large network: how soon it recovers, and how often an offline peer dials."""

from random import Random
from statistics import mean
from typing import Any
from unittest.mock import patch

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import GENESIS, delivery_s
from bench.worlds._phase import random_phase_s

SETTINGS: dict[str, Any] = {"peers": 100, "partition_s": 60.0, "offline_minutes": 60}

WARM_S = 4


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Split the network in halves and heal it. Then cut one peer off from all others."""
    count = settings["peers"]
    cluster = gb.sim.Cluster(GENESIS, peers=count, seed=seed, track_arrivals=True)
    cluster.run_for(WARM_S)
    half = Random(seed).sample(range(count), count // 2)
    cluster.partition(half)
    cluster.run_for(settings["partition_s"] + random_phase_s(seed))
    cluster.heal()
    measures: Measures = {"healed_s": delivery_s(cluster, author=half[0])}
    dials = _offline_dials(cluster, half[0], minutes=settings["offline_minutes"])
    return measures | {"dials_per_min": mean(dials), "peak_dials_per_min": max(dials)}


def _offline_dials(cluster: gb.sim.Cluster, index: int, *, minutes: int) -> list[int]:
    """Cut a peer off, and return its dials in each minute. The others stop, to save CPU time."""
    cluster.partition({index})
    for peer in cluster.peers:
        if peer.index != index:
            cluster.crash(peer.index)
    network, counts = cluster._network, []
    for _ in range(minutes):
        with patch.object(network, "dial", wraps=network.dial) as dial:
            cluster.run_for(60)
        counts.append(dial.call_count)
    return counts
