"""Fair shares, at an author: limits the rate of its entries when the sole witness asks for that.

With the flag ``SLOW_DOWN`` (``fair_share.py``), the author drops to the floor. It then climbs by
the floor in each second. A *spell* lasts until it is back at its earlier rate.

A spike of latency on one member's line looks like a queue, but only a queue returns as soon as the
author resumes. So, as in CoDel, only a flag that comes ``SPIKE_US`` or more into a spell has a
lasting effect: it limits the rate to a third. Each attempt to regain the rate delays the others
again, so the author first waits for longer than its flood has already lasted.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.signing.fair_share import MIN_BYTES_PER_S, SPIKE_US, FloodWatch
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.status_flags import StatusFlag

REGAIN_US = 20_000_000
"""A reduced rate holds for at least this time, and then grows by a factor of e in it. An author
that stays below its rate for as long is no longer throttled.
"""

CUT_DIVISOR = 3
"""A limit must leave the delayed members enough room to catch up."""

MAX_HOLD_US = 600_000_000
"""The longest wait before an attempt. The member that was delayed may have left."""

THROTTLED = (
    "this peer submits many orders while another member is delayed, so the sole witness has asked "
    "it to slow down, and its orders wait. Check the program for a loop without a sleep"
)


class Throttle(FinalityComponent):
    """At an author: limits the rate of its entries, once the sole witness has asked for that."""

    def __init__(self, context: Context, *, peering: Peering, flood_watch: FloodWatch) -> None:
        super().__init__(context)
        self._peering = peering
        self._flood_watch = flood_watch
        self._limit: int | None = None  # the lasting one, in bytes per second
        self._earlier_rate = 0  # to which the spell climbs back
        self._began_us = 0  # of the flood
        self._asked_us = 0
        self._spell_until_us = 0
        self._cut_from_us = 0
        self._regain_from_us = 0
        self._limited_us = 0  # when the rate was last cut, or used to the full
        self._charged_rate = 0  # at which ``paid_us`` was computed
        self.paid_us = 0
        """When the rate will have covered all entries so far."""

    @property
    def _bytes_per_s(self) -> int | None:
        now_us = self._outbox.now_us
        if now_us >= self._spell_until_us:
            return self._limit
        climbed = MIN_BYTES_PER_S + MIN_BYTES_PER_S * (now_us - self._asked_us) // 1_000_000
        return climbed if self._limit is None else min(climbed, self._limit)

    @property
    def is_on(self) -> bool:
        return self._bytes_per_s is not None

    @property
    def is_in_effect(self) -> bool:
        """Like ``is_on``, but without an expired limit, which only the next entry removes."""
        ends_us = max(self._spell_until_us, self._limited_us + REGAIN_US)
        return self.is_on and self._outbox.now_us < ends_us

    @property
    def excess_bytes(self) -> int:
        """How far the entries so far exceed the rate."""
        ahead_us = self.paid_us - self._outbox.now_us
        if ahead_us <= 0 or not self.is_on:
            return 0
        return ahead_us * self._charged_rate // 1_000_000

    @property
    def is_asked(self) -> bool:
        """Whether the sole witness asks this peer to slow down. Nobody else's flag counts."""
        key = self._sole_witness.key
        if key is None or key == self._own_id:
            return self._own_id in self._flood_watch.throttled
        link = self._peering.by_peer.get(key)
        return link is not None and link.has(StatusFlag.SLOW_DOWN)

    def slow_down(self, sealed_bytes_per_s: int) -> None:
        """Record that the flag is set. The argument is the rate achieved so far."""
        now_us = self._asked_us = self._outbox.now_us
        if now_us >= self._spell_until_us:
            self._outbox.put(Warn(THROTTLED))
            self._earlier_rate = self._limit or sealed_bytes_per_s
            self._cut_from_us = now_us + SPIKE_US
            if self._limit is None:
                self._began_us = now_us
        elif now_us >= self._cut_from_us:
            self._limit = max(self._earlier_rate // CUT_DIVISOR, MIN_BYTES_PER_S)
            self._earlier_rate, self._limited_us = self._limit, now_us
            self._cut_from_us = now_us + SPIKE_US
            self._regain_from_us = now_us + min(REGAIN_US + now_us - self._began_us, MAX_HOLD_US)
        self._spell_until_us = now_us + 1_000_000 * (1 + self._earlier_rate // MIN_BYTES_PER_S)

    def charge(self, size_bytes: int) -> None:
        """Account for one of our entries."""
        now_us = self._outbox.now_us
        if now_us >= self._limited_us + REGAIN_US:
            self._limit = None
        if self._limit is not None and now_us > self._regain_from_us:
            self._limit += self._limit * (now_us - self._regain_from_us) // REGAIN_US
            self._regain_from_us = now_us
        if (rate := self._bytes_per_s) is None:
            return
        if self.paid_us > now_us:  # the debt is in bytes, whatever the rate
            self.paid_us = now_us + (self.paid_us - now_us) * self._charged_rate // rate
        self._charged_rate = rate
        # What was not used in the last moments is not lost, since timers and writes are late.
        begin_us = max(self.paid_us, now_us - self._config.ping_us // 10)
        self.paid_us = begin_us + size_bytes * 1_000_000 // rate
        if self.paid_us > now_us:
            self._limited_us = now_us
