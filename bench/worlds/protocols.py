"""A race of gossip protocols under a steady load: their bytes, and how their orders spread.

Unlike the simulator's harness, it leaves the orders of ``load.lead_s`` out of the times too, since
a protocol may need them to build its tree or mesh.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.worlds import Measures
from gossipbook.experiments.worlds import simulated
from gossipbook.experiments.worlds._cluster import make_cluster
from gossipbook.experiments.worlds._events import timed_actions
from gossipbook.experiments.worlds._flow import Flow
from gossipbook.experiments.worlds._settings import RunSettings
from gossipbook.experiments.worlds._watching import Deliveries

SETTINGS = simulated.SETTINGS

SINCE_S = [round(0.005 * 1.25**step, 4) for step in range(29)]
"""The times after a submit at which the informed peers are counted: from 5 ms to 2.6 s."""


def run(settings: RunSettings, seed: int) -> Measures:
    """Run the load with the scenario's events, and wait until the peers have converged."""
    cluster, random = make_cluster(settings, seed, tracked=True)
    lead_s, seconds = settings["load.lead_s"], settings["load.seconds"]
    for at_s, action in timed_actions(settings, cluster, random, stop_s=lead_s + seconds):
        cluster.call_at(at_s, action)
    flow, deliveries = Flow(cluster, random, settings), Deliveries(cluster, [], 0.0)
    flow.start()
    cluster.run_for(lead_s)
    flow.traffic.start()
    lead_count = len(flow.submits)
    cluster.run_for(seconds)
    flow.stop()
    cluster.run_for(settings["disk_ms"][1] / 1_000)  # the last order is being written
    simulated.converge(cluster, settings)
    flow.traffic.wind_down()
    deliveries.submits = flow.submits[lead_count:]
    times = deliveries.measures()
    delays_s = times["delivery_s"]
    informed = [sum(delay_s <= since_s for delay_s in delays_s) for since_s in SINCE_S]
    return {
        "bytes_per_delivery": flow.traffic.finish().get("bytes_per_delivery"),
        "all_s": times["all_s"],
        "since_s": SINCE_S,
        "informed": [count / len(delays_s) if delays_s else None for count in informed],
    }


def save_figure(rows: Sequence[dict[str, Any]], path: Path, *, title: str) -> None:
    """Save this harness's own figure, which has one measure against another."""
    from bench.protocols_figure import save  # a run has neither that nor matplotlib

    save(rows, path, title=title)
