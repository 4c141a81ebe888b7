"""Clock synchronization: corrects the network clock by the offsets that pings measure.

Each pong gives one sample of a link's clock offset, and ``NetworkClock`` turns the offsets of all
direct links into a correction. After a jump of our own wall clock, the same offsets show whether
the new time or the old one is right.
"""

from collections.abc import Callable, Mapping

from gossipbook.gossip.apply_scheduler import ApplyScheduler
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.events import ClockSkew
from gossipbook.gossip.interface import LinkId
from gossipbook.gossip.link import ClockOffset, Link
from gossipbook.gossip.outbox import Outbox
from gossipbook.log.clock import DISPUTED_JUMP_US

SKEW_STEP_US = 5_000_000
"""While the clock's offset is too large to be corrected, ``ClockSkew`` is emitted again each time
the offset changes by this much.
"""


class ClockSync:
    """Keeps the network clock in line with the linked peers' clocks, and reports large skews."""

    def __init__(
        self,
        *,
        config: GossipConfig,
        outbox: Outbox,
        apply_scheduler: ApplyScheduler,
        links: Mapping[LinkId, Link],
        member_links: Callable[[], list[Link]],
    ) -> None:
        self._config = config
        self._outbox = outbox
        self._apply_scheduler = apply_scheduler
        self._links = links
        self._member_links = member_links
        self._reported_skew_us: int | None = None

    def on_pong(self, link: Link, *, wall_us: int, round_trip_us: int) -> None:
        """Sample a link's clock offset. ``wall_us`` is the remote clock's time in the pong."""
        here_us = self._outbox.now.wall_us - self._outbox.clock.jump_us
        offset_us = wall_us + round_trip_us // 2 - here_us
        # Asymmetric queueing distorts the offset that a slow ping measures.
        known_us, is_quick = link.clock.offset_us, round_trip_us < self._config.ping_us
        if known_us is None or is_quick or abs(offset_us - known_us) > round_trip_us // 2:
            link.clock.add(round_trip_us=round_trip_us, offset_us=offset_us)
        self.correct()
        self._report_skew()

    def correct(self) -> None:
        """Update the network clock from the clock offsets of the direct links."""
        if self._outbox.clock.is_jump_unconfirmed:
            return  # if this machine was suspended, all peers appear to be hours ahead
        # A relay could shift the clocks of all its tunnels by delaying one direction.
        offsets = [link.clock.offset_us for link in self._member_links() if link.via is None]
        self._outbox.clock.update([offset for offset in offsets if offset is not None])
        self._apply_scheduler.schedule_release()  # its deadline depends on the correction

    def resolve_jump_if_due(self) -> None:
        """Resolve a jump of our wall clock, once the linked peers have had time to answer."""
        clock = self._outbox.clock
        if clock.jump_us and self._outbox.now_us >= clock.jump_deadline_us:
            self._resolve_jump()

    def _report_skew(self) -> None:
        """Emit ``ClockSkew`` when our clock's offset becomes too large to be corrected, or becomes
        correctable again. While the offset is too large, also report each significant change.
        """
        beyond, skew_us = self._outbox.clock.out_of_bounds, self._outbox.clock.skew_us
        reported_us = self._reported_skew_us
        if beyond != (reported_us is not None) or (
            reported_us is not None and abs(skew_us - reported_us) > SKEW_STEP_US
        ):
            self._reported_skew_us = skew_us if beyond else None
            self._outbox.emit(ClockSkew(skew_us, beyond))

    def _resolve_jump(self) -> None:
        """Accept a jump of our wall clock, unless most linked peers' clocks agree with the time
        before the jump.
        """
        clock, links = self._outbox.clock, list(self._links.values())
        offsets = [link.clock.offset_us or 0 for link in links if not link.trips.is_awaited]
        refuting = [offset for offset in offsets if abs(offset) < abs(offset - clock.jump_us)]
        if clock.is_jump_unconfirmed and 2 * len(refuting) > len(offsets):
            clock.is_jump_unconfirmed, clock.jump_deadline_us = (
                False,
                self._outbox.now_us + DISPUTED_JUMP_US,
            )
        else:
            for link in links:
                # Its samples predate the jump, which may have been a suspend.
                if link.trips.is_awaited:
                    link.clock = ClockOffset()
                link.clock.shift(-clock.jump_us)
            clock.accept_jump()
        self.correct()
        self._report_skew()
