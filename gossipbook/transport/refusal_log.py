"""Log lines about connections that never became links, each with its reason, at a limited rate."""

from __future__ import annotations

import logging
from time import monotonic

from gossipbook.util.limits import TokenBucket

log = logging.getLogger("gossipbook.transport")

LINES_AT_ONCE = 20
LINES_PER_S = 1


class RefusalLog:
    """Logs up to `LINES_AT_ONCE` lines at INFO, then one a second with the number of those left
    out; these are logged at DEBUG."""

    def __init__(self) -> None:
        self._lines = TokenBucket(LINES_PER_S, LINES_AT_ONCE)

    def refused(self, source: str, reason: str) -> None:
        """Log that a connection from ``source`` was refused."""
        extra = {"source": source, "reason": reason}
        if self._lines.take(1, monotonic() * 1e6):
            left_out, self._lines.refused_count = self._lines.refused_count, 0
            more = f" ({left_out:,} more before it, not shown)" if left_out else ""
            log.info("refused a connection from %s: %s%s", source, reason, more, extra=extra)
        else:
            log.debug("refused a connection from %s: %s", source, reason, extra=extra)
