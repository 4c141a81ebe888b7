"""Rate-limited logging of refused incoming connections."""

import logging
from time import monotonic

from gossipbook.util.limits import TokenBucket

log = logging.getLogger("gossipbook.transport")

LINES_AT_ONCE = 20
LINES_PER_S = 1


class RefusalLog:
    """A rate-limited log of refused connections. It logs a burst of `LINES_AT_ONCE` lines at INFO,
    and then one line per second. The other refusals are logged at DEBUG, and counted in the next
    INFO line.
    """

    def __init__(self) -> None:
        self._lines = TokenBucket(LINES_PER_S, LINES_AT_ONCE)

    def refused(self, source: str, reason: str) -> None:
        """Log that a connection from ``source`` was refused."""
        extra = {"source": source, "reason": reason}
        if self._lines.take(1, monotonic() * 1e6):
            suppressed, self._lines.refused_count = self._lines.refused_count, 0
            more = f" ({suppressed:,} more before it, not shown)" if suppressed else ""
            log.info("refused a connection from %s: %s%s", source, reason, more, extra=extra)
        else:
            log.debug("refused a connection from %s: %s", source, reason, extra=extra)
