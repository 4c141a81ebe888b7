"""Idling: a peer is *idle* once its state has not changed for a while.

An idle peer lets its links be silent for longer before it probes them (``liveness.py``), and rarely
repeats a comparison. If it misses a push, another link's push or comparison repairs that. A
neighbour with a single link has no such help, so a peer that wakes asks it for samples, which makes
it compare at the full rate for a while. It stays idle unless its own state changes, so peers cannot
keep each other awake.
"""

from collections.abc import Mapping

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.randomness import jittered

IDLE_AFTER_US = 10_000_000
"""How long a peer stays awake after a change, to repair lost messages at the full rate."""

REST_US = 10_000_000
"""The interval between pings, and between comparisons, while a peer is idle. With the failure
detector's timeout, a dead link closes within 15 s. Relays and some routers close a silent one after
30 s.
"""


class Idling(Component):
    """Tracks whether this peer is idle, and rations its comparisons while it is."""

    def __init__(self, context: Context, *, links: Mapping[LinkId, Link]) -> None:
        super().__init__(context)
        self._links = links
        self._states: dict[str, object] = {}
        self._woken_us = 0
        self.is_idle = False
        self._compared_us = PerLink(lambda _: -1)
        self._next_comparison_us = 0

    def observe(self, subject: str, state: object) -> None:
        """Wake if the subject's state has changed since the last call. Otherwise, become idle if
        it is time.
        """
        if state != self._states.get(subject):
            self._states[subject] = state
            self.wake()
        self.is_idle = self._outbox.now_us >= self._woken_us + IDLE_AFTER_US

    def wake(self) -> None:
        """Return to the full rate. If this peer was idle, run a ping round at once."""
        if self.is_idle:
            for link in self._links.values():
                if link.has(StatusFlag.ONE_LINK):
                    link.want_samples(self._outbox.now_us)
            self._outbox.after("ping", 0)
        self.is_idle = False
        self._woken_us = self._outbox.now_us

    def next_delay_us(self, interval_us: int) -> int:
        """Return a jittered interval. An idle peer takes the one that ends with its next ping
        round, if the jitter allows that, so that it wakes once for both.
        """
        ping_us = self._outbox.due_us("ping")
        if self.is_idle and ping_us is not None:
            delay_us = ping_us - self._outbox.now_us
            if abs(delay_us - interval_us) <= interval_us // 4:
                return delay_us
        return jittered(interval_us, self._random)

    def allow_comparison(self, link: Link) -> bool:
        """Return whether to compare with a link now, and if so, record it. Only repetitions with
        idle neighbours are rationed, so one that is never idle cannot take the others' turns.
        """
        now_us = self._outbox.now_us
        if self.is_idle and link.has(StatusFlag.IDLE) and self._compared_us[link] >= self._woken_us:
            if now_us < self._next_comparison_us:
                return False
            self._next_comparison_us = now_us + REST_US
        self._compared_us[link] = now_us
        return True
