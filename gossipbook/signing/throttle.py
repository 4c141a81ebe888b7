"""Fair shares, at an author: limits the rate of its entries when the sole witness asks for that.

The author halves its rate in each second with the flag ``SLOW_DOWN`` (``fair_share.py``), and
otherwise regains it slowly.

Each attempt to regain the rate delays the others again. So before each attempt, an author waits for
longer than its flood has already lasted::

    rate  |\\
          | \\    /|       /|               /|
          |  \\__/ |______/ |______________/ |__________
          +--------------------------------------------- time

A spike of latency on one member's line looks like a queue. So an author that had long been heavy
without a complaint gets its full rate back as soon as the flag ends.
"""

from gossipbook.framework.component import Component, Context
from gossipbook.framework.interface import Warn
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.peering import Peering
from gossipbook.signing.fair_share import MIN_BYTES_PER_S, REPORT_GAP_US, FloodWatch

REGAIN_US = 20_000_000
"""A reduced rate holds for at least this time, and then grows by a factor of e in it. An author
that stays below its rate for as long is no longer throttled.
"""

PROVING_US = 10_000_000
"""An author that is heavy for this long without the flag has probably not caused the next delay.
The time doubles with each such delay, since a queue can also build up slowly, until there has been
no flag for ``MAX_HOLD_US``.
"""

PAUSE_US = 2_000_000
"""The longest gap within a run of heavy writing, or of flags."""

MAX_HOLD_US = 600_000_000
"""The longest wait before an attempt. The member that was delayed may have left."""

THROTTLED = (
    "this peer submits so many orders that other members are delayed, so the sole witness has "
    "asked it to slow down, and its orders wait. Check the program for a loop without a sleep"
)


class Throttle(Component):
    """At an author: limits the rate of its entries, once the sole witness has asked for that."""

    def __init__(self, context: Context, *, peering: Peering, flood_watch: FloodWatch) -> None:
        super().__init__(context)
        self._peering = peering
        self._flood_watch = flood_watch
        self._bytes_per_s: int | None = None
        self._began_us = 0  # of the flood
        self._halved_us = 0
        self._regain_from_us = 0
        self._limited_us = 0  # when the rate was last halved, or used to the full
        self._heavy_since_us = 0  # without a throttle
        self._heavy_until_us = 0  # when ``MIN_BYTES_PER_S`` will have covered the latest entries
        self._proving_us = PROVING_US
        self._is_proven = False  # whether the rate before this throttle had delayed nobody
        self._warn_us = 0
        self.paid_us = 0
        """When the rate will have covered all entries so far."""

    @property
    def is_on(self) -> bool:
        return self._bytes_per_s is not None

    @property
    def excess_bytes(self) -> int:
        """How far the entries so far exceed the rate."""
        if self._bytes_per_s is None:
            return 0
        return max(0, self.paid_us - self._outbox.now_us) * self._bytes_per_s // 1_000_000

    @property
    def is_asked(self) -> bool:
        """Whether the sole witness asks this peer to slow down. Nobody else's flag counts."""
        key = self._sole_witness.key
        if key is None or key == self._own_id:
            return self._own_id in self._flood_watch.throttled
        link = self._peering.by_peer.get(key)
        return link is not None and link.has(Capability.SLOW_DOWN)

    def slow_down(self, sealed_bytes_per_s: int) -> None:
        """Halve the rate, at most once a second. The argument is the rate achieved so far."""
        now_us, interval_us = self._outbox.now_us, self._config.ping_us
        self._end_if_due()
        is_first = self._bytes_per_s is None
        if not is_first and now_us < self._halved_us + interval_us:
            return
        had_bytes_per_s = min(sealed_bytes_per_s, self._bytes_per_s or sealed_bytes_per_s)
        self._bytes_per_s = max(had_bytes_per_s // 2, MIN_BYTES_PER_S)
        if is_first:
            self._began_us = self.paid_us = now_us
            self._end_heavy_run()
        self._halved_us = self._limited_us = now_us
        self._regain_from_us = now_us + min(REGAIN_US + now_us - self._began_us, MAX_HOLD_US)
        if now_us >= self._warn_us:
            self._warn_us = now_us + REPORT_GAP_US
            self._outbox.put(Warn(THROTTLED))

    def charge(self, size_bytes: int) -> None:
        """Account for one of our entries."""
        self._end_if_due()
        if self._bytes_per_s is None:
            self._track_heavy_run(size_bytes)
            return
        now_us = self._outbox.now_us
        if now_us > self._regain_from_us:
            self._bytes_per_s += self._bytes_per_s * (now_us - self._regain_from_us) // REGAIN_US
            self._regain_from_us = now_us
        # What was not used in the last moments is not lost, since timers and writes are late.
        begin_us = max(self.paid_us, now_us - self._config.ping_us // 10)
        self.paid_us = begin_us + size_bytes * 1_000_000 // self._bytes_per_s
        if self.paid_us > now_us:
            self._limited_us = now_us

    def _track_heavy_run(self, size_bytes: int) -> None:
        now_us = self._outbox.now_us
        if now_us > self._heavy_until_us:
            self._heavy_since_us = self._heavy_until_us = now_us
        covered_us = self._heavy_until_us + size_bytes * 1_000_000 // MIN_BYTES_PER_S
        self._heavy_until_us = min(covered_us, now_us + PAUSE_US)

    def _end_heavy_run(self) -> None:
        if self._outbox.now_us >= self._halved_us + MAX_HOLD_US:
            self._proving_us = PROVING_US
        proven_us = self._heavy_since_us + self._proving_us
        self._is_proven = proven_us <= self._outbox.now_us <= self._heavy_until_us
        if self._is_proven:
            self._proving_us *= 2
        self._heavy_until_us = 0

    def _end_if_due(self) -> None:
        now_us = self._outbox.now_us
        is_spike_over = self._is_proven and now_us >= self._halved_us + PAUSE_US
        if (is_spike_over and not self.is_asked) or now_us >= self._limited_us + REGAIN_US:
            self._bytes_per_s = None
