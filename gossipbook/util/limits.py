"""Limits on the cost of remote peers: how often something may happen, how much is remembered."""

from typing import Any

_WHOLE = 1_000_000  # levels are whole millionths, at any rate


class TokenBucket:
    """Lets through ``per_s`` a second on average, and up to ``at_once`` after a pause (by default
    one second's worth).

    Times are microseconds of any monotonic clock; with whole ones all results are exact.
    """

    __slots__ = ("_left", "_most", "_per_s", "_updated_us", "refused_count")

    def __init__(self, per_s: int, at_once: int | None = None) -> None:
        self._per_s = per_s
        self._most = (per_s if at_once is None else at_once) * _WHOLE
        self._left: float = self._most
        self._updated_us: float = 0
        self.refused_count = 0
        """The number of refusals by ``take``; a caller that reports it may set it back to 0."""

    def is_empty(self, now_us: float) -> bool:
        """Whether ``take`` would refuse."""
        self._left = min(self._most, self._left + (now_us - self._updated_us) * self._per_s)
        self._updated_us = now_us
        return self._left < _WHOLE

    def take(self, amount: int, now_us: float) -> bool:
        """Whether ``amount`` is granted. A bucket that is not empty grants any amount and owes
        the rest, so that one large answer is late rather than never."""
        if self.is_empty(now_us):
            self.refused_count += 1
            return False
        self._left -= amount * _WHOLE
        return True

    def penalize(self, amount: int, now_us: float) -> None:
        """Take ``amount`` even if less is left. The debt never exceeds ``at_once``."""
        self.is_empty(now_us)
        self._left = max(self._left - amount * _WHOLE, -self._most)


def drop_oldest(items: dict[Any, Any], most: int) -> None:
    """Keep the ``most`` items that were put in last."""
    while len(items) > most:
        del items[next(iter(items))]
