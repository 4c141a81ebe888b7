"""Timing of waits in a simulated cluster, such that an unfinished wait cannot improve a result."""

from collections.abc import Callable
from math import inf
from typing import Any

IN_TIME_S = 1.0
"""A wait that takes longer is late. If its peer stops sooner, it says nothing, and is left out."""


class Waits:
    """Times each wait from its own start. An unfinished wait yields an infinite sample."""

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster
        self.started_us: dict[Any, int] = {}
        """The start of each open wait, by a key that the caller chooses."""
        self._ended_s: list[float] = []
        self._is_closed = False

    def start(self, key: object) -> None:
        if not self._is_closed:
            self.started_us.setdefault(key, self._cluster.now_us)

    def close(self) -> None:
        """Start no further waits. Under endless churn, some would always be open."""
        self._is_closed = True

    def finish(self, key: object) -> None:
        self._ended_s.append(self._since_s(self.started_us.pop(key)))

    def abandon(self, key: object) -> None:
        """End a wait because the waiting peer has stopped."""
        self.add_abandoned(self.started_us.pop(key))

    def add_abandoned(self, started_us: int) -> None:
        """Count a wait that ends now without its result, if it is late."""
        if self._since_s(started_us) > IN_TIME_S:
            self._ended_s.append(inf)

    def samples(self) -> list[float]:
        return self._ended_s + [inf] * len(self.started_us)

    def _since_s(self, started_us: int) -> float:
        return float(self._cluster.now_us - started_us) / 1_000_000


def after_each_call(cluster: Any, name: str, callback: Callable[..., None]) -> None:
    """Pass the result and arguments of each call of a cluster's method to ``callback``.

    This also sees the calls of a user's own events.
    """
    method = getattr(cluster, name)

    def call(*arguments: Any, **options: Any) -> Any:
        result = method(*arguments, **options)
        callback(result, *arguments, **options)
        return result

    setattr(cluster, name, call)
