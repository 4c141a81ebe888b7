"""Idling: decides which pings and comparisons a peer may skip while nothing changes.

A peer is *idle* once its state has not changed for a while, and says so in its pings. A link
*rests* while both ends say so. The timers keep their rate, but most of their rounds skip such a
link, and its failure detector excuses the silence.

A peer that wakes clears its flag, so both ends of its links return to the full rate. Its neighbours
stay idle unless their own state changes, so peers cannot keep each other awake.
"""

from gossipbook.framework.component import Component, Context
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.link import Link, PerLink
from gossipbook.randomness import jittered

IDLE_AFTER_US = 10_000_000
"""How long a peer stays awake after a change, to repair lost messages at the full rate."""

REST_US = 10_000_000
"""The interval between pings, and between comparisons, at rest. With the failure detector's
timeout, a dead link closes within 15 s. Relays and some routers close a silent one after 30 s.
"""

FIRST_PINGS = 3
"""The pings before a new link may rest: enough for a median round trip."""


class Idling(Component):
    """Tracks whether this peer is idle, and which of its links rest."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._states: dict[str, object] = {}
        self._woken_us = 0
        self._is_idle = False
        self._compared_us = PerLink(lambda _: -1)
        self._next_comparison_us = 0

    def observe(self, subject: str, state: object) -> None:
        """Wake if the subject's state has changed since the last call. Otherwise, become idle if
        it is time.
        """
        if state != self._states.get(subject):
            self._states[subject] = state
            self.wake()
        self._is_idle = self._outbox.now_us >= self._woken_us + IDLE_AFTER_US

    def wake(self) -> None:
        """Return to the full rate. If this peer was idle, ping its links at once."""
        if self._is_idle:
            self._outbox.after("ping", 0)
        self._is_idle = False
        self._woken_us = self._outbox.now_us

    def next_delay_us(self, interval_us: int) -> int:
        """Return a jittered interval. An idle peer takes the one that ends with its next round of
        pings, if the jitter allows that, so that it wakes once for both.
        """
        ping_us = self._outbox.due_us("ping")
        if self._is_idle and ping_us is not None:
            delay_us = ping_us - self._outbox.now_us
            if abs(delay_us - interval_us) <= interval_us // 4:
                return delay_us
        return jittered(interval_us, self._random)

    def may_rest(self, link: Link) -> bool:
        """Return whether this end of a link can do with few pings. A new link needs them to measure
        its round trip, and a download to detect a lost response.
        """
        measured_us = link.opened_us + FIRST_PINGS * self._config.ping_us
        return self._is_idle and self._outbox.now_us >= measured_us and not link.transfer_us

    def is_ping_due(self, link: Link) -> bool:
        """Return whether this round of pings must include the link."""
        can_wait = self._outbox.now_us + self._config.ping_us < link.trips.sent_us + REST_US
        return link.trips.is_awaited or not (can_wait and self._is_resting(link))

    def allow_comparison(self, link: Link) -> bool:
        """Return whether to compare with a link now, and if so, record it. Only repetitions on
        resting links are rationed, so a link that never rests cannot take the others' turns.
        """
        now_us = self._outbox.now_us
        if self._is_resting(link) and self._compared_us[link] >= self._woken_us:
            if now_us < self._next_comparison_us:
                return False
            self._next_comparison_us = now_us + REST_US
        self._compared_us[link] = now_us
        return True

    def _is_resting(self, link: Link) -> bool:
        return link.is_idle_sent and link.has(Capability.IDLE) and self.may_rest(link)
