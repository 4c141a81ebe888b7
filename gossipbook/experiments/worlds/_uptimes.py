"""A record of when each simulated peer was running, so that measures can exclude downtime."""

from collections.abc import Callable
from math import inf
from typing import Any, NamedTuple

from gossipbook.experiments.worlds._waits import after_each_call

STARTS_AND_STOPS = "join", "leave", "crash", "restart", "restart_with_new_key"


class _Uptime(NamedTuple):
    peer: int
    start_us: int
    stop_us: int


class Uptimes:
    """Records the starts and stops of a cluster's peers from now on, and passes each such peer to
    ``on_change``.
    """

    def __init__(self, cluster: Any, on_change: Callable[[Any], None] = lambda peer: None) -> None:
        self._cluster = cluster
        self._on_change = on_change
        self._started_us = {peer.index: cluster.now_us for peer in cluster.peers if peer.alive}
        self._ended: list[_Uptime] = []
        for name in STARTS_AND_STOPS:
            if hasattr(cluster, name):  # real peers have fewer events
                after_each_call(cluster, name, self._record)

    def stops_us(self, at_us: int) -> dict[int, float]:
        """Return the peers that were up at ``at_us``, each with the time at which it next stopped.
        That time is infinite for a peer that is still running.
        """
        running = {peer: inf for peer, start_us in self._started_us.items() if start_us <= at_us}
        return running | {
            peer: stop_us for peer, start_us, stop_us in self._ended if start_us <= at_us < stop_us
        }

    def total_s(self, since_us: int) -> float:
        """Return the sum of the times for which each peer has been up since ``since_us``."""
        spans_us = [(start_us, self._cluster.now_us) for start_us in self._started_us.values()]
        spans_us += [(start_us, stop_us) for _, start_us, stop_us in self._ended]
        return float(sum(max(0, stop - max(start, since_us)) for start, stop in spans_us)) / 1e6

    def mean_count(self, since_us: int) -> float:
        """Return the mean number of peers that have been up since ``since_us``, which is past."""
        return self.total_s(since_us) / (float(self._cluster.now_us - since_us) / 1e6)

    def _record(self, *_: Any, **__: Any) -> None:
        now_us = self._cluster.now_us
        for peer in self._cluster.peers:
            was_alive = peer.index in self._started_us
            if peer.alive == was_alive:
                continue
            if peer.alive:
                self._started_us[peer.index] = now_us
            else:
                self._ended.append(_Uptime(peer.index, self._started_us.pop(peer.index), now_us))
            self._on_change(peer)
