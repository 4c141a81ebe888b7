"""Liveness: a failure detector after SWIM and Lifeguard, with the suspicion level of phi accrual.

Unlike in SWIM, a peer judges only its own links: it neither asks others to probe, nor gossips its
suspicions. Unlike in phi accrual, the expected time until an answer is fixed, not learned.

Any frame proves life, a link dies only of unanswered pings, and our own lateness does not count::

             its turn, any other ping,           two pings failed,           phi reaches
             or 3 s of silence (10 s if idle)    and 1.5 s of silence        its threshold
    trusted -------------------------> probed -------------------> stale -------------> closed
       ^                                  |                          |
       '----------- any frame ------------'--------------------------'

A *probe* repeats its ping every quarter of a second plus a round trip. Each failed ping adds the
time that was *planned* for it to the link's suspicion, however late the timer fired. So a paused or
starved peer first reads what has arrived, and still closes a dead link with at most one more
ping. A silence in which nobody was asked proves nothing. While a large frame may be in transit, the
link also gets its ``allowance`` before it is closed, but becomes stale as early as any other. The
same holds while its peer may be busy with a deep replay (``gossip/downloads.py``).

Links also take *turns*, so that each is pinged once in 10 s and one of them nearly every second.
If two pings of a probe fail, every link that has been silent since is probed too. That finds a mass
failure at any phase of the timers.

A peer whose timers keep firing late is short of CPU time, and *stretches* its gossip rounds. It
does not while a single link brings most of its load: that member could otherwise slow it at will.

See Das et al., "SWIM" (DSN 2002), for probes in turn; Dadgar et al., "Lifeguard" (DSN 2018), for
distrusting one's own timing; and Hayashibara et al., "The phi accrual failure detector" (SRDS
2004). Our phi takes the time until an answer as exponential, with a mean of half ``ping_us``.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.framework.timers import COARSE_CLOCK_US
from gossipbook.gossip.overlay.flow_control import round_trip_us
from gossipbook.gossip.overlay.idling import REST_US, Idling
from gossipbook.gossip.overlay.link import Link

QUIET_INTERVALS = 3
"""A peer that is awake probes a link after this many times ``ping_us`` of silence."""

FAILED_PINGS = 2
"""The failed pings that cast doubt on a link. A single one is often just lost."""

STALE_LINK_US = 1_500_000
"""A doubted link is stale once it has been silent for this long, plus a round trip."""

MAX_GRACE_US = 20_000_000
"""The cap on the two round trips that a probe allows for a TCP retransmission."""

GAP_PER_LAG = 8
MAX_GAP_US = 2_000_000
"""A peer whose timers lag keeps its gossip rounds this many lags apart, up to this limit. A frame
costs about the same CPU time with one entry as with many, so fewer frames shorten the queue.
"""

FRAME_WEIGHT_BYTES = 1_024
"""Handling a frame costs about as much CPU time as this many bytes in it."""

LOG10_E_MILLI = 434


@dataclass(slots=True)
class _Probe:
    """The pings on a link since its latest frame."""

    began_us: int
    due_us: int
    """When the latest ping counts as failed."""
    planned_us: int
    """The time that the latest ping was given."""
    excused_us: int
    """The silence that was expected when the probe began."""
    failed_count: int = 0
    unanswered_us: int = 0
    """The time that the failed pings were given."""
    is_prolonged: bool = False
    """Whether the last ping has been repeated, because its timer was late."""


class Liveness(Component):
    """Probes silent links, and reports those that are stale or dead."""

    def __init__(
        self,
        context: Context,
        *,
        idling: Idling,
        links: Mapping[LinkId, Link],
        ping: Callable[[Link], None],
        on_death: Callable[[Link], None],
    ) -> None:
        super().__init__(context)
        self._idling = idling
        self._links = links
        self._ping = ping
        self._on_death = on_death
        self.stale_callbacks: list[Callable[[], None]] = []
        """Called when some link has become stale."""
        self._probes: dict[LinkId, _Probe] = {}
        self._load: dict[LinkId, int] = {}  # weighted bytes received, halved in each ping round
        self._turn_us = 0  # when it is the next link's turn
        self._busy_until_us = 0
        self._outbox.add_timer("suspect", self._check)
        self._outbox.on_frame_sent = self._on_frame_sent

    def on_link_up(self, link: Link) -> None:
        self._outbox.sent_us[link.id] = self._outbox.now_us
        self._load[link.id] = 0

    def on_link_lost(self, link: Link) -> None:
        del self._outbox.sent_us[link.id], self._load[link.id]
        self._probes.pop(link.id, None)

    def on_frame(self, link: Link, size_bytes: int) -> None:
        """Trust a link on which a frame of any kind has arrived."""
        link.heard_us = self._outbox.now_us
        self._load[link.id] += FRAME_WEIGHT_BYTES + size_bytes
        if self._probes.pop(link.id, None) is not None:
            link.is_stale, link.phi_milli = False, 0
            if not self._probes:
                self._schedule_check()
                self._outbox.announce_again()

    def _on_frame_sent(self, link_id: LinkId, size_bytes: int) -> None:
        """Allow for a frame of our own, since our pings queue behind it."""
        if (link := self._links.get(link_id)) is not None:
            link.expect_frame(size_bytes, self._outbox.now_us)

    def on_ping_sent(self, link: Link) -> None:
        """Begin a probe, unless one is running. A ping awaits an answer, whatever its purpose."""
        if link.id not in self._probes:
            now_us, wait_us = self._outbox.now_us, self.answer_timeout_us(link)
            excused_us = max(self._busy_until_us - now_us, 0)
            self._probes[link.id] = _Probe(
                now_us, due_us=now_us + wait_us, planned_us=wait_us, excused_us=excused_us
            )
            self._outbox.after("suspect", wait_us)

    def expect_silence(self, duration_us: int) -> None:
        """Allow for linked peers that are too busy to answer for this long, from now on."""
        self._busy_until_us = max(self._busy_until_us, self._outbox.now_us + duration_us)

    def answer_timeout_us(self, link: Link) -> int:
        """Return the time after which a ping counts as failed."""
        return self._config.ping_us // 4 + round_trip_us(link)

    def stretched(self, gap_us: int) -> int:
        """Return a gap between gossip rounds, which is longer while this peer is short of CPU."""
        stretched_us = min(GAP_PER_LAG * self._outbox.lag_us, MAX_GAP_US)
        if stretched_us <= gap_us:
            return gap_us
        loads = self._load.values()
        return gap_us if 2 * max(loads, default=0) > sum(loads) else stretched_us

    def on_ping_round(self, *, next_us: int) -> None:
        """Do the periodic work, in a ping round. The next one is at ``next_us``."""
        self._load = {link: load // 2 for link, load in self._load.items()}
        self._take_turns(until_us=next_us)
        self._schedule_check()

    def _take_turns(self, *, until_us: int) -> None:
        """Ping the links whose turn comes before this time: those that were pinged longest ago. A
        link that has just been pinged needs no turn, and leaves none to the others.
        """
        now_us = self._outbox.now_us
        waiting = [link for link in self._links.values() if link.trips.sent_us < now_us]
        step_us = max(REST_US, self._config.ping_us) // max(len(waiting), 1)
        self._turn_us = min(max(self._turn_us, now_us), now_us + step_us)
        for link in sorted(waiting, key=lambda link: link.trips.sent_us):
            if self._turn_us >= until_us:
                break
            self._turn_us += step_us
            self._ping(link)

    def _check(self) -> None:
        """Count the pings that have failed, and probe the links that have been silent."""
        now_us = self._outbox.now_us
        doubted_us = -1  # links that have been silent since this time share the doubt
        has_new_stale = False
        for link in list(self._links.values()):
            probe, was_stale = self._probes.get(link.id), link.is_stale
            if probe is not None and now_us >= probe.due_us:
                self._count_failure(link, probe)
                has_new_stale |= link.is_stale and not was_stale
                if probe.failed_count == FAILED_PINGS:
                    doubted_us = max(doubted_us, probe.began_us)
        quiet_us = self._quiet_us
        for link in self._links.values():
            is_due = link.heard_us < doubted_us or now_us >= self._probe_at_us(link, quiet_us)
            if is_due and link.id not in self._probes:
                self._ping(link)
        if has_new_stale:
            for callback in self.stale_callbacks:
                callback()
        self._schedule_check()

    def _count_failure(self, link: Link, probe: _Probe) -> None:
        """Raise the suspicion of a link by one failed ping. Close it, or ping it again."""
        config, now_us = self._config, self._outbox.now_us
        probe.failed_count += 1
        probe.unanswered_us += probe.planned_us
        mean_us = config.ping_us // 2
        suspected_us = probe.unanswered_us - _grace_us(link) - link.transfer_us - probe.excused_us
        left_us = config.phi_threshold_milli * mean_us // LOG10_E_MILLI - suspected_us
        if left_us <= 0:
            if probe.is_prolonged or now_us <= probe.due_us + COARSE_CLOCK_US:
                self._on_death(link)
                return
            probe.is_prolonged = True  # the answer may be waiting to be read
            left_us = self.answer_timeout_us(link)
        link.phi_milli = LOG10_E_MILLI * max(0, suspected_us) // mean_us
        is_silent = now_us - link.heard_us > STALE_LINK_US + link.round_trip_us
        link.is_stale = link.is_stale or (probe.failed_count >= FAILED_PINGS and is_silent)
        probe.planned_us = min(self.answer_timeout_us(link), left_us)
        probe.due_us = now_us + probe.planned_us
        self._ping(link)

    @property
    def _quiet_us(self) -> int:
        """The silence after which a link without latency is probed."""
        if self._idling.is_idle:
            return REST_US
        return min(QUIET_INTERVALS * self._config.ping_us, REST_US)

    def _probe_at_us(self, link: Link, quiet_us: int) -> int:
        """Return when to probe a trusted link, unless frames cross it in both directions. Our own
        silence counts too: the pings of the other end may be stuck behind its data.

        A slow link is probed sooner by its grace, so that it closes as early as a fast one. The end
        that dialled goes a little sooner still, so that its ping spares the other end's.
        """
        ping_us = self._config.ping_us
        quiet_us -= _grace_us(link)
        if link.dialled:
            quiet_us -= ping_us // 8 + link.round_trip_us
        return min(link.heard_us, self._outbox.sent_us[link.id]) + max(quiet_us, ping_us)

    def _schedule_check(self) -> None:
        probes, quiet_us = self._probes, self._quiet_us
        due_us = [
            probes[link.id].due_us if link.id in probes else self._probe_at_us(link, quiet_us)
            for link in self._links.values()
        ]
        self._outbox.reset("suspect", min(due_us, default=None))


def _grace_us(link: Link) -> int:
    return min(2 * link.round_trip_us, MAX_GRACE_US)
