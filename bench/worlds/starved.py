"""Peers that share one core, in simulated time.

Each input of a peer (a frame, a timer, a finished check or write) waits in one queue, and occupies
the core for a fixed time. So timers are late, which they otherwise never are in the simulator.
"""

from math import inf
from random import Random
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._cores import Core, CoreCluster, Costs
from bench.worlds._orders import GENESIS, ORDER
from gossipbook.sim.driver import PendingSubmit

SETTINGS: dict[str, Any] = {"peers": 30, "input_ms": 0.5, "seconds": 20.0}

WARM_S = 12
ORDERS_PER_S = 20
DRAIN_S = 30


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Let the overlay form on a free core. Then limit the core, and submit 20 orders a second."""
    count, seconds, random = settings["peers"], settings["seconds"], Random(seed)
    cluster = CoreCluster(GENESIS, peers=count, seed=seed)
    cluster.run_for(WARM_S)
    core = Core(Costs(input_us=1_000 * settings["input_ms"]))
    cluster.driver.cores = dict.fromkeys(range(count), core)
    frames: list[str] = []
    cluster.on_message(lambda message: frames.append(message.kind))
    deliveries = _Deliveries(cluster)
    for _ in range(round(seconds * ORDERS_PER_S)):
        deliveries.submit(random.randrange(count))
        deliveries.advance()
    frames_per_s, deadline_s = len(frames) / (count * seconds), cluster.now + DRAIN_S
    while deliveries.waiting and cluster.now < deadline_s:
        deliveries.advance()
    all_s = deliveries.delays_s + [inf] * len(deliveries.waiting)
    downs = [item for peer in cluster.peers for item in peer.events if type(item) is gb.PeerDown]
    return {
        "all_s": all_s,
        "worst_s": max(all_s),
        "frames_per_s": frames_per_s,
        "false_alarms": sum("silent" in down.reason for down in downs),
    }


class _Deliveries:
    """Times orders by polling, since the cluster notes an arrival before the core is free for it.
    A refused order waits for ever.
    """

    def __init__(self, cluster: gb.sim.Cluster) -> None:
        self.waiting: list[tuple[float, PendingSubmit]] = []
        self.delays_s: list[float] = []
        self._cluster = cluster

    def submit(self, author: int) -> None:
        self.waiting.append((self._cluster.now, self._cluster.submit_nowait(author, ORDER)))

    def advance(self) -> None:
        """Run until the next order is due, and note which have reached all peers."""
        self._cluster.run_for(1 / ORDERS_PER_S)
        orders, self.waiting = self.waiting, []
        for began_s, pending in orders:
            if pending.receipts and self._is_everywhere(pending.receipts[0].command_id):
                self.delays_s.append(self._cluster.now - began_s)
            else:
                self.waiting.append((began_s, pending))

    def _is_everywhere(self, command: gb.OrderId) -> bool:
        heads = (peer.replica.head(command.author) for peer in self._cluster.peers)
        return all(head.length > command.seq for head in heads)
