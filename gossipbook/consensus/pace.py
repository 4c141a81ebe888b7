"""Seal pacing: how long a leader waits for delayed entries, and how long it pauses between seals.

A seal fixes the order of entries. If a newer entry is sealed first, a delayed entry loses its time
priority, and its tentative trades may be rolled back. A leader therefore omits entries below a
minimum age. If the leader is linked to every author, the minimum age adapts to the round-trip times
and to the recent arrival delays of entries. An arrival delay includes the author's disk latency and
clock error.
"""

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.replica.replica import Replica
from gossipbook.replica.seal_builder import MIN_AGE_MS
from gossipbook.util.limits import drop_oldest

MARGIN_MS = 3
"""The margin added to the minimum age at which an entry is sealed. It covers the rounding of
timestamps, and the time that an author takes to batch its commands.
"""

DELAY_RETENTION_US = 60_000_000
MAX_AUTHORS = 64
"""The maximum number of authors whose entry arrival delay is tracked. A measurement expires after
``DELAY_RETENTION_US``.
"""

FRESH_MS = 5
"""An entry up to this age was probably submitted in response to the latest seal."""

QUIET_GAP_DIVISOR = 8


class SealPace:
    """Measures the arrival delay of entries, and derives the leader's waiting times from it."""

    def __init__(
        self, *, replica: Replica, config: GossipConfig, outbox: Outbox, peering: Peering
    ) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._peering = peering
        self._delays: dict[PeerId, tuple[int, int]] = {}  # (ms, when measured)

    def measure(self, entry: Entry) -> None:
        """Update an author's estimated arrival delay from the age of an entry that has just
        arrived. The estimate rises at once, and falls by at most a quarter per entry.
        """
        age_ms = min(self._outbox.local_ms - entry.time_ms, MIN_AGE_MS)
        before_ms, _ = self._delays.pop(entry.author, (0, 0))
        self._delays[entry.author] = max(age_ms, before_ms * 3 // 4), self._outbox.now_us
        drop_oldest(self._delays, MAX_AUTHORS)

    def min_age_ms(self) -> int:
        """Return the minimum age that an entry must have before a leader includes it in a seal."""
        links = self._peering.links.values()
        if not self._is_linked_to_every_author() or any(
            link.clock.offset_us is None for link in links
        ):
            return MIN_AGE_MS
        since_us = self._outbox.now_us - DELAY_RETENTION_US
        delays_ms = [delay_ms for delay_ms, at_us in self._delays.values() if at_us > since_us]
        trips_ms = [link.round_trip_us // 1_000 for link in links]
        return min(MIN_AGE_MS, MARGIN_MS + 2 * max(delays_ms + trips_ms, default=0))

    def _is_linked_to_every_author(self) -> bool:
        peering, membership = self._peering, self._replica.sealed.membership
        if membership.members is not None and len(membership.members) == len(membership.witnesses):
            return all(map(peering.is_in_mesh, peering.links.values()))
        return peering.is_linked_to_everyone or not (peering.links or peering.is_cut_off)

    def gap_us(self) -> int:
        """Return the minimum time between the starts of two consecutive consensus rounds.

        The gap lets several entries share a seal. If no entry arrived during the latest round, the
        authors are probably waiting for each seal, so the gap is shortened.
        """
        oldest_ms = self._replica.oldest_unsealed_ms()
        is_quiet = oldest_ms is None or oldest_ms >= self._outbox.local_ms - FRESH_MS
        return self._config.seal_gap_us // (QUIET_GAP_DIVISOR if is_quiet else 1)
