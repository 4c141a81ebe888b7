"""The record of an address, from which its next dial is derived.

A failing address backs off exponentially, up to 30 s. Once nobody expects an answer, it is
*dormant*, and waits ten minutes more after each failure::

    a failing address that   is dormant
    the user has configured  never
    has worked               if it has lapsed, and no gossip has mentioned it since it last failed
    has never worked         if it has lapsed, or has failed ``forget_after_failures`` times

That wait is never stored, so no event has to end it. An *expedited* address skips it once.

Most gossiped addresses belong to peers behind NAT or to past visitors, and never answer. So while
such unproven addresses keep failing, they also share one backoff, the ``DialThrottle``.
"""

from dataclasses import dataclass

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Address, FailureCause
from gossipbook.identity import PeerId
from gossipbook.util.limits import TokenBucket

NEEDED_REDIAL_US = 500_000
"""The redial interval for a peer that finality may depend on. The usual backoff, of up to 30 s,
would delay finality long after a partition has healed.
"""

UNPROVEN_REDIAL_US = 2_000_000
"""The maximum dial backoff for a peer that finality may depend on, if that peer's address has never
worked. This cap applies for the first ``forget_after_failures`` failed dials.
"""

UPGRADE_REDIAL_US = 2_000_000
"""The redial interval for a peer of another release, which may be unable to dial us."""

LONGEST_REDIAL_US = 600_000_000
"""The redial interval for a peer that has too many links, and for a dormant address."""

_DOUBLINGS_LIMIT = 16  # keeps a backoff a small integer, however many dials have failed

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


@dataclass(slots=True, eq=False)
class KnownPeer:
    """An address and its dial history. ``peer_id`` is None for a bootstrap address that has not
    been reached yet.
    """

    address: Address
    peer_id: PeerId | None
    bootstrap: bool = False
    failures: int = 0
    is_reachable: bool = True
    """Whether the address is presumed reachable: it is untried, or the latest attempt succeeded."""
    has_worked: bool = False
    """Whether a dial to the address has ever succeeded."""
    has_lapsed: bool = False
    """Whether its peer has said goodbye, or has been unreachable for long."""
    is_present: bool = False
    """Whether its peer has linked in this run, and has not said goodbye since."""
    is_expedited: bool = False
    """Whether its next dial comes before others, since it was offered or its holder is disputed."""
    next_offer_us: int = 0
    """Until then, a repeated offer changes nothing."""
    mention: int = 0
    """The greater, the more recently gossip has mentioned the address; 0 after a failure."""
    failed_us: int = 0
    not_before_us: int = 0
    """The end of the backoff."""
    crowded_until_us: int = 0
    problem: str = ""
    """A human-readable reason why there is no link; it includes the address."""
    cause: FailureCause | None = None

    @property
    def works(self) -> bool:
        return self.has_worked and self.is_reachable

    @property
    def is_unproven(self) -> bool:
        """Whether dials to the address wait for the throttle (``DialThrottle``)."""
        return self.has_lapsed or not (self.has_worked or self.bootstrap)

    def is_dormant(self, config: GossipConfig) -> bool:
        """Apply the table above."""
        if self.is_reachable or self.bootstrap or self.is_expedited:
            return False
        if self.has_worked:
            return self.has_lapsed and not self.mention
        return self.has_lapsed or self.failures >= config.forget_after_failures

    def backoff_us(self, config: GossipConfig, *, is_needed: bool) -> int:
        """Return the pause after a failure. With ``is_needed``, finality may depend on the peer."""
        if is_needed and self.has_worked:
            return NEEDED_REDIAL_US
        limit_us = config.dial_backoff_limit_us
        if is_needed and not self.is_dormant(config):
            limit_us = min(limit_us, UNPROVEN_REDIAL_US)
        return min(doubled_backoff_us(config, doublings=self.failures), limit_us)

    def record_success(self) -> None:
        self.is_reachable = self.has_worked = self.is_present = True
        self.is_expedited = False
        self.problem = ""
        self.cause = None

    def record_failure(self, now_us: int, problem: str, cause: FailureCause | None = None) -> None:
        self.is_reachable = False
        self.is_expedited = False
        self.mention = 0
        self.failed_us = now_us
        self.problem = problem
        self.cause = cause


def doubled_backoff_us(config: GossipConfig, *, doublings: int) -> int:
    return config.dial_backoff_us << min(doublings, _DOUBLINGS_LIMIT)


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
