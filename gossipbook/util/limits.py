"""Rate and size limits that bound the resources which remote peers can consume."""

from typing import Any

_TOKEN = 1_000_000  # the bucket counts millionths of a token, so that refills are exact


class TokenBucket:
    """A rate limiter with an average of ``per_s`` tokens per second and a burst of ``at_once`` (by
    default, one second's worth).

    Times are microseconds of any monotonic clock. With integer times, all results are exact.
    """

    __slots__ = ("_capacity", "_level", "_per_s", "_updated_us", "refused_count")

    def __init__(self, per_s: int, at_once: int | None = None) -> None:
        self._per_s = per_s
        self._capacity = (per_s if at_once is None else at_once) * _TOKEN
        self._level: float = self._capacity
        self._updated_us: float = 0
        self.refused_count = 0
        """How often ``take`` has refused. A caller may reset the count to 0 after reporting it."""

    def is_empty(self, now_us: float) -> bool:
        """Return whether ``take`` would refuse."""
        self._level = min(self._capacity, self._level + (now_us - self._updated_us) * self._per_s)
        self._updated_us = now_us
        return self._level < _TOKEN

    def take(self, amount: int, now_us: float) -> bool:
        """Take ``amount`` tokens, and return whether they were granted.

        A non-empty bucket grants any amount and goes into debt, so a large request is delayed
        rather than starved.
        """
        if self.is_empty(now_us):
            self.refused_count += 1
            return False
        self._level -= amount * _TOKEN
        return True

    def refund(self, amount: int) -> None:
        """Return ``amount`` tokens, up to the burst size."""
        self._level = min(self._capacity, self._level + amount * _TOKEN)

    def penalize(self, amount: int, now_us: float) -> None:
        """Take ``amount`` tokens even if fewer are left. The debt is capped at the burst size."""
        self.is_empty(now_us)
        self._level = max(self._level - amount * _TOKEN, -self._capacity)


def drop_oldest(items: dict[Any, Any], limit: int) -> None:
    """Delete the oldest items, by insertion order, until at most ``limit`` remain."""
    while len(items) > limit:
        del items[next(iter(items))]
