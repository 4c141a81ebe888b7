"""Limits on unauthenticated connections: how many there are, and how fast one source may open more.

A connection is unauthenticated until both sides have proven who they are. Each costs memory and a
TLS handshake. When there are too many, the oldest one of the source that has most is closed: an
honest handshake takes milliseconds, so holding connections open cannot keep honest peers out.

Connections that we dial ourselves are not counted here.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from gossipbook.util.limits import TokenBucket, drop_oldest

MAX_UNAUTHENTICATED = 128
MAX_UNAUTHENTICATED_PER_SOURCE = 32
CONNECTIONS_PER_S = 10
"""From one source, on average. A handshake costs about 1 ms of processor time; in an open network
any key can authenticate and send one large frame that breaks a rule, which costs some 50 ms."""
CONNECTIONS_AT_ONCE = 60
CONNECTIONS_PER_S_IN_ALL = 100
CONNECTIONS_AT_ONCE_IN_ALL = 300
"""From all sources together: an attacker with very many addresses gets a tenth of a processor."""
VIOLATION_PENALTY = 10
"""The connections that a source loses for each link on which it broke a rule."""
MAX_SOURCES = 4_096
"""Sources whose rate is remembered; beyond, the one that connected longest ago is forgotten."""


@dataclass(eq=False, slots=True)
class Unauthenticated:
    """One unauthenticated connection. ``close`` ends it."""

    source: str
    close: Callable[[], None]


class Admission:
    """The unauthenticated connections of one endpoint."""

    def __init__(self) -> None:
        self._open: dict[str, dict[Unauthenticated, None]] = {}  # by source, oldest first
        self._count = 0
        self._rates: dict[str, TokenBucket] = {}  # by source
        self._rate_in_all = TokenBucket(CONNECTIONS_PER_S_IN_ALL, CONNECTIONS_AT_ONCE_IN_ALL)

    def __len__(self) -> int:
        return self._count

    def may_connect(self, source: str, now_s: float) -> bool:
        """Whether the source may open another connection; counts it if so."""
        now_us = now_s * 1e6
        rate = self._rate_of(source)
        if rate.is_empty(now_us) or not self._rate_in_all.take(1, now_us):
            return False
        return rate.take(1, now_us)

    def penalize(self, source: str, now_s: float) -> None:
        """Let a source that broke a rule on a link connect less often for a while."""
        self._rate_of(source).penalize(VIOLATION_PENALTY, now_s * 1e6)

    def _rate_of(self, source: str) -> TokenBucket:
        rate = self._rates.pop(source, None) or TokenBucket(CONNECTIONS_PER_S, CONNECTIONS_AT_ONCE)
        self._rates[source] = rate  # now it is the youngest
        drop_oldest(self._rates, MAX_SOURCES)
        return rate

    def add(self, source: str, close: Callable[[], None]) -> Unauthenticated:
        """Count another connection. If there are too many, an older one is closed."""
        connection = Unauthenticated(source, close)
        if len(self._open.get(source, ())) >= MAX_UNAUTHENTICATED_PER_SOURCE:
            self._close_oldest(source)
        elif self._count >= MAX_UNAUTHENTICATED:
            self._close_oldest(max(self._open, key=lambda source: len(self._open[source])))
        self._open.setdefault(source, {})[connection] = None
        self._count += 1
        return connection

    def remove(self, connection: Unauthenticated) -> None:
        """Stop counting a connection that is authenticated or closed. Calling it again does
        nothing."""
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
