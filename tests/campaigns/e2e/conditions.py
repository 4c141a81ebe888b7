"""The link conditions that the fault proxies apply between pairs of peers.

    sender, receiver  ->  Condition(delay, rate, held, blackholed, connection lifetime)

All proxies of a test share one table. Each direction of a connection has its own condition,
whichever side dialled, so a partition can be one-way. There is no packet loss, because TCP
retransmits. The faults that a TCP connection can observe are:

- latency and limited bandwidth: ``delay_s``, ``bytes_per_s``
- a silent outage after which all bytes arrive, as when a cable is replugged: ``held``
- a silent loss of data, as when a router restarts and loses the connection's state: ``blackholed``.
  It is permanent, because TLS cannot use the bytes after a gap.
- a reset that both ends see: ``lasts_s``, and ``FaultProxy.cut``
"""

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf

import trio


@dataclass(frozen=True, slots=True)
class Condition:
    """The condition of a link in one direction."""

    delay_s: tuple[float, float] = (0.0, 0.0)
    """The minimum and maximum delay. Each chunk of data gets a random delay in this range, but
    chunks are never reordered.
    """
    bytes_per_s: float = inf
    held: bool = False
    """Whether all data is buffered instead of forwarded. New connections are accepted, but not
    passed on to the peer.
    """
    blackholed: bool = False
    """Whether all data is discarded, including the end-of-stream signal."""
    lasts_s: tuple[float, float] | None = None
    """Minimum and maximum time after which a connection made under this condition is reset."""


CLEAR = Condition()


class ConditionTable:
    """The condition for each sender and receiver; ``default`` where none was set."""

    def __init__(self, default: Condition = CLEAR) -> None:
        self.default = default
        self._conditions: dict[tuple[str, str], Condition] = {}
        self._changes = trio.lowlevel.ParkingLot()

    def between(self, sender: str, receiver: str) -> Condition:
        return self._conditions.get((sender, receiver), self.default)

    def set(self, condition: Condition, sender: str, receiver: str) -> None:
        """Set the condition of one direction. Data that is already delayed keeps its delay."""
        self._conditions[sender, receiver] = condition
        self._changes.unpark_all()

    def set_both(self, condition: Condition, left: Iterable[str], right: Iterable[str]) -> None:
        """Set the condition in both directions between each of ``left`` and each of ``right``."""
        right = list(right)
        for a in left:
            for b in right:
                if a != b:
                    self.set(condition, a, b)
                    self.set(condition, b, a)

    def heal(self) -> None:
        """Restore the default condition everywhere, which releases held data."""
        self._conditions.clear()
        self._changes.unpark_all()

    async def until_open(self, sender: str, receiver: str) -> None:
        """Wait until data from ``sender`` to ``receiver`` is no longer held back."""
        while self.between(sender, receiver).held:
            await self._changes.park()
