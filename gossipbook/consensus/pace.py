"""Seal pacing: how long a leader waits for delayed entries, and how long it pauses between seals.

A seal fixes the order of entries. If a newer entry is sealed first, a delayed entry loses its time
priority, and its tentative trades may be rolled back. A leader therefore omits entries below a
*minimum age*. If the leader is linked to every author, the minimum age adapts to the round-trip
times and to the recent arrival delays of entries. An arrival delay includes the author's disk
latency and clock error.

A seal costs the same for one entry as for many. Consecutive rounds therefore start a *gap* apart,
which adapts to the duration of a round.

Both waits are for further entries. None will come if the authors are themselves waiting for the
seal (a closed loop), so both end once every active author has responded to the latest seal.
"""

from typing import NamedTuple

from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.seal import Seal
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

ACTIVE_US = 1_000_000
"""An author counts as active for this long after each of its entries."""

SHORTEST_GAP_DIVISOR = 8
"""The shortest gap is this fraction of ``seal_gap_us``."""

ROUNDS_PER_GAP = 2
"""Under load, consensus runs for at most half of the time."""

TRIPS_PER_GAP = 10
"""The gap in round trips. It reaches ``seal_gap_us`` on links of 5 ms, where more seals would cost
bandwidth, and would save little of the time that a round takes anyway.
"""


class _Arrival(NamedTuple):
    """An author's estimated arrival delay, and the times of its latest entry."""

    delay_ms: int
    signed_ms: int
    arrived_us: int


class SealPace:
    """Measures entries and consensus rounds, and derives the leader's waiting times from them."""

    def __init__(
        self, *, replica: Replica, config: GossipConfig, outbox: Outbox, peering: Peering
    ) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._peering = peering
        self._arrivals: dict[PeerId, _Arrival] = {}
        self._gap_ends_us = 0
        self._earliest_us = 0  # the earliest start of a round, even in a closed loop
        self._waiting: list[PeerId] = []  # the authors that may be waiting for each seal
        self._response_ms = range(0)  # the times of the entries that respond to that seal

    def measure(self, entry: Entry) -> None:
        """Update an author's estimated arrival delay from the age of an entry that has just
        arrived. The estimate rises at once, and falls by at most a quarter per entry.
        """
        age_ms = min(self._outbox.local_ms - entry.time_ms, MIN_AGE_MS)
        before = self._arrivals.pop(entry.author, None)
        delay_ms = max(age_ms, before.delay_ms * 3 // 4 if before else 0)
        self._arrivals[entry.author] = _Arrival(delay_ms, entry.time_ms, self._outbox.now_us)
        drop_oldest(self._arrivals, MAX_AUTHORS)

    def on_seal(self, seal: Seal, began_us: int | None) -> None:
        """Set the waits for the next round. ``seal`` was just committed; its round began at
        ``began_us``, or None if this peer took no part in it.
        """
        now_us, local_ms = self._outbox.now_us, self._outbox.local_ms
        began_us = began_us or now_us
        took_us = now_us - began_us
        links = self._peering.witness_links()
        oldest_ms = self._replica.oldest_unsealed_ms()
        is_quiet = oldest_ms is None or oldest_ms >= local_ms - FRESH_MS
        gap_us = shortest_us = self._config.seal_gap_us // SHORTEST_GAP_DIVISOR
        if not is_quiet:
            trip_us = max((link.clock.round_trip_us for link in links), default=0)
            gap_us = max(gap_us, ROUNDS_PER_GAP * took_us, TRIPS_PER_GAP * trip_us)
        self._gap_ends_us = began_us + min(gap_us, self._config.seal_gap_us)
        is_unlimited = all(link.has(Capability.FAST_SEALS) for link in links)
        self._earliest_us = began_us + (0 if is_unlimited else shortest_us)
        authors = [log.author for log in seal.logs]
        self._waiting = authors if is_quiet and self._are_alone(authors) else []
        self._response_ms = range(seal.time_ms, local_ms + FRESH_MS + took_us // 1_000 + 1)

    def _are_alone(self, authors: list[PeerId]) -> bool:
        """Return whether nobody but these authors is active."""
        since_us = self._outbox.now_us - ACTIVE_US
        return all(
            author in authors or arrival.arrived_us <= since_us
            for author, arrival in self._arrivals.items()
        )

    @property
    def _is_closed_loop(self) -> bool:
        """Whether every active author had an entry in the latest seal, and has responded to that
        seal with another one.
        """
        return bool(self._waiting) and all(map(self._has_responded, self._waiting))

    def _has_responded(self, author: PeerId) -> bool:
        entry = self._replica.first_unsealed(author)
        return entry is not None and entry.time_ms in self._response_ms

    def not_before_us(self) -> int:
        """Return the earliest time at which the next round may start."""
        return self._earliest_us if self._is_closed_loop else self._gap_ends_us

    def sealable_before_ms(self) -> int:
        """Return the time before which no entry is expected any more. A leader omits later ones."""
        local_ms = self._outbox.local_ms
        return min(
            (max(signed_ms, local_ms - age_ms) for signed_ms, age_ms in self._expected()),
            default=local_ms + 1,
        )

    def sealable_from_ms(self, time_ms: int) -> int:
        """Return when an entry of this time becomes sealable, if no further entry arrives."""
        ages_ms = [age_ms for signed_ms, age_ms in self._expected() if signed_ms <= time_ms]
        return time_ms + max(ages_ms, default=-1) + 1

    def _expected(self) -> list[tuple[int, int]]:
        """Return a pair for each author whose entries may be in transit: the time of its latest
        entry (0 if unknown), and the minimum age that allows for its delay. A log is in time order,
        so an author has nothing in transit that precedes its latest entry.
        """
        if self._is_closed_loop:
            return []
        links = self._peering.links.values()
        if not self._is_linked_to_every_author() or any(
            link.clock.offset_us is None for link in links
        ):
            return [(0, MIN_AGE_MS)]
        trips_ms = {link.peer_id: link.round_trip_us // 1_000 for link in links}
        since_us = self._outbox.now_us - DELAY_RETENTION_US
        delays = [
            (arrival.signed_ms, max(arrival.delay_ms, trips_ms.pop(author, 0)))
            for author, arrival in self._arrivals.items()
            if arrival.arrived_us > since_us
        ]
        delays.append((0, max(trips_ms.values(), default=0)))  # those that have not signed lately
        return [(signed_ms, min(MIN_AGE_MS, MARGIN_MS + 2 * ms)) for signed_ms, ms in delays]

    def _is_linked_to_every_author(self) -> bool:
        peering, membership = self._peering, self._replica.sealed.membership
        if membership.members is not None and len(membership.members) == len(membership.witnesses):
            return all(map(peering.is_in_mesh, peering.links.values()))
        return peering.is_linked_to_everyone or not (peering.links or peering.is_cut_off)
