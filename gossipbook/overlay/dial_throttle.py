"""The dial throttle: one backoff that all unproven addresses share while they keep failing.

Most gossiped addresses belong to peers behind NAT or to past visitors, and never answer.
"""

from gossipbook.framework.config import GossipConfig
from gossipbook.overlay.known_peer import doubled_backoff_us
from gossipbook.util.limits import TokenBucket

FREE_FAILURES = 8
LONGEST_UNPROVEN_GAP_US = 60_000_000
"""The maximum interval between dials to gossiped addresses that have never worked. The interval
starts to grow after ``FREE_FAILURES`` consecutive failed dials to such addresses.
"""

BUDGET_OFFERS = 8
OFFER_REFILL_S = 10
"""``BUDGET_OFFERS`` offered addresses may skip their waits, and another one in this time. Anybody
on a LAN can make its discovery offer addresses.
"""


class DialThrottle:
    """Counts the consecutive failures of unproven addresses."""

    def __init__(self, config: GossipConfig) -> None:
        self._config = config
        self._failures = 0
        self._offer_budget_s = TokenBucket(1, BUDGET_OFFERS * OFFER_REFILL_S)
        self.not_before_us = 0
        """While ``is_on``, the earliest time of the next dial to an unproven address."""

    @property
    def is_on(self) -> bool:
        """Whether unproven addresses are dialled one at a time."""
        return self._failures > FREE_FAILURES

    def record_failure(self, now_us: int) -> None:
        """Start the next interval, unless one is running: probes of regulars may keep failing, and
        must not postpone the other dials for ever.
        """
        self._failures += 1
        if self.is_on and now_us >= self.not_before_us:
            doublings = (self._failures - FREE_FAILURES) // 2
            gap_us = doubled_backoff_us(self._config, doublings=doublings)
            self.not_before_us = now_us + min(gap_us, LONGEST_UNPROVEN_GAP_US)

    def record_success(self) -> None:
        self._failures = self.not_before_us = 0

    def allow_offer(self, now_us: int) -> bool:
        """Charge an offered address to the budget. Return False if it must wait like any other."""
        return self._offer_budget_s.take(OFFER_REFILL_S, now_us)
