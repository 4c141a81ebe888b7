"""A record of when each simulated peer was running, so that measures can exclude downtime."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any

STARTS_AND_STOPS = "join", "leave", "crash", "restart", "restart_with_new_key"


class Uptimes:
    """Records the starts and stops of a cluster's peers from now on.

    It wraps the cluster's methods, so it also sees the calls of a user's own events.
    """

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster
        self._started_us: dict[int, int] = {}  # of the running peers
        self._ended: list[tuple[int, int, int]] = []  # peer, start, stop
        self._record()
        for name in STARTS_AND_STOPS:
            setattr(cluster, name, self._recorded(getattr(cluster, name)))

    def stops_us(self, at_us: int) -> dict[int, float]:
        """Return the peers that were up at ``at_us``, each with the time at which it next stopped.
        That time is infinite for a peer that is still running.
        """
        running = {peer: inf for peer, start_us in self._started_us.items() if start_us <= at_us}
        return running | {
            peer: stop_us for peer, start_us, stop_us in self._ended if start_us <= at_us < stop_us
        }

    def _recorded(self, method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            result = method(*arguments, **options)
            self._record()
            return result

        return call

    def _record(self) -> None:
        now_us = self._cluster.now_us
        for peer in self._cluster.peers:
            if peer.alive:
                self._started_us.setdefault(peer.index, now_us)
            elif peer.index in self._started_us:
                self._ended.append((peer.index, self._started_us.pop(peer.index), now_us))
