"""Admission control: limits the number and the rate of unauthenticated incoming connections.

A connection is unauthenticated until both sides have proven their identity. Each such connection
costs memory and a TLS handshake. When there are too many, the source address with the most
connections loses its oldest one. An honest handshake takes milliseconds, so an attacker cannot lock
honest peers out by holding connections open.

Outgoing connections are not counted.
"""

from collections.abc import Callable
from dataclasses import dataclass

from gossipbook.util.limits import TokenBucket, drop_oldest

MAX_UNAUTHENTICATED = 128
MAX_UNAUTHENTICATED_PER_SOURCE = 32
CONNECTIONS_PER_S = 10
"""The sustained rate of incoming connections allowed per source address. A handshake costs about 1
ms of CPU time. In an open network, an attacker can also authenticate and send one large invalid
frame, which costs about 50 ms.
"""
CONNECTION_BURST = 60
TOTAL_CONNECTIONS_PER_S = 100
TOTAL_CONNECTION_BURST = 300
"""The connection rate and burst size for all source addresses together. With these limits, an
attacker with many addresses can occupy at most a tenth of a CPU with handshakes.
"""
VIOLATION_PENALTY = 10
"""The penalty for a protocol violation: this many connections are deducted from the rate limit
budget of the source address.
"""
MAX_SOURCES = 4_096
"""The maximum number of source addresses whose connection rate is tracked; the least recently seen
one is evicted.
"""


@dataclass(eq=False, slots=True)
class Unauthenticated:
    """One unauthenticated connection. ``close`` ends it."""

    source: str
    close: Callable[[], None]


class Admission:
    """The limits on the number and rate of one endpoint's unauthenticated connections."""

    def __init__(self) -> None:
        self._open: dict[str, dict[Unauthenticated, None]] = {}  # by source, oldest first
        self._count = 0
        self._rates: dict[str, TokenBucket] = {}  # by source
        self._total_rate = TokenBucket(TOTAL_CONNECTIONS_PER_S, TOTAL_CONNECTION_BURST)

    def __len__(self) -> int:
        return self._count

    def may_connect(self, source: str, now_s: float) -> bool:
        """Return whether the rate limits allow a connection from the source, and count it if so."""
        now_us = now_s * 1e6
        rate = self._rate_of(source)
        if rate.is_empty(now_us) or not self._total_rate.take(1, now_us):
            return False
        return rate.take(1, now_us)

    def penalize(self, source: str, now_s: float) -> None:
        """Reduce a source's connection budget after a protocol violation."""
        self._rate_of(source).penalize(VIOLATION_PENALTY, now_s * 1e6)

    def _rate_of(self, source: str) -> TokenBucket:
        rate = self._rates.pop(source, None) or TokenBucket(CONNECTIONS_PER_S, CONNECTION_BURST)
        self._rates[source] = rate  # now the most recently used
        drop_oldest(self._rates, MAX_SOURCES)
        return rate

    def add(self, source: str, close: Callable[[], None]) -> Unauthenticated:
        """Register an unauthenticated connection. If there are too many, close an older one."""
        connection = Unauthenticated(source, close)
        if len(self._open.get(source, ())) >= MAX_UNAUTHENTICATED_PER_SOURCE:
            self._close_oldest(source)
        elif self._count >= MAX_UNAUTHENTICATED:
            self._close_oldest(max(self._open, key=lambda source: len(self._open[source])))
        self._open.setdefault(source, {})[connection] = None
        self._count += 1
        return connection

    def remove(self, connection: Unauthenticated) -> None:
        """Unregister a connection that is authenticated or closed. Idempotent."""
        of_source = self._open.get(connection.source)
        if of_source is not None and connection in of_source:
            del of_source[connection]
            self._count -= 1
            if not of_source:
                del self._open[connection.source]

    def _close_oldest(self, source: str) -> None:
        connection = next(iter(self._open[source]))
        self.remove(connection)
        connection.close()
