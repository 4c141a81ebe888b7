"""Capacity harness: the memory and CPU time that the simulator needs for a large network.

The peers form their overlay. Then each author submits one order, all at the same time, and the
cluster runs until every peer has the same book. There are no witnesses.
"""

from time import process_time
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from gossipbook.experiments.worlds._flow import SYMBOL, random_order
from gossipbook.experiments.worlds._platform import peak_memory_bytes, resident_bytes
from gossipbook.randomness import SeededRandom

SETTINGS: dict[str, Any] = {
    "case": "",  # a label for tables
    "peers": 100,
    "authors": 8,  # the first N peers, or all if there are fewer
    "warm_s": 1.0,  # time to form links
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Run one cluster to convergence, and measure what that costs."""
    peers, authors = settings["peers"], min(settings["authors"], settings["peers"])
    if authors < 1:
        raise gb.UsageError(f"authors={authors}; give at least 1")
    genesis = gb.Genesis("bench capacity", [gb.Market(SYMBOL, "0.01", "0.0001")])
    kind, link = gb.sim.Cluster, gb.Link((0.005, 0.05))  # imports, before memory is measured
    empty_bytes, created_s = resident_bytes(), process_time()
    cluster = kind(genesis, peers=peers, seed=seed, link=link)
    cluster.run_for(settings["warm_s"])
    warm_bytes, sent_bytes = resident_bytes(), cluster.counters.message_bytes

    started_s, random = process_time(), SeededRandom(seed).child("orders")
    for author in range(authors):
        cluster.submit_nowait(author, random_order(random))
    report = cluster.run_until_converged()
    ended_s = process_time()
    assert all(peer.entries == authors for peer in report.peers), "an order was not submitted"
    return {
        "settled_s": report.simulated_s,
        "order_bytes": (report.bytes - sent_bytes) / (peers * authors),
        "cpu_s": ended_s - started_s,
        "total_cpu_s": ended_s - created_s,
        "peer_memory_bytes": (warm_bytes - empty_bytes) / peers,
        "entry_memory_bytes": (resident_bytes() - warm_bytes) / (peers * authors),
        "peak_memory_bytes": peak_memory_bytes(),
        "trace": cluster.trace_hash.hex()[:16],
    }
