"""The clock in a peer's store, which shows a continuation what has traded without witnesses.

A future-dated entry is stored on arrival, and released later. A continuation reads no clock but
the stored one, which *covers* the entries that are at most the default tolerance ahead of it. So
the stored clock must cover an entry by the time of its release, since the peer may be killed then.

A write shortly before a release therefore stores the latest timestamp that is due. That covers all
releases of the next 250 ms, and is no later than an entry of any other peer could make the clock.
A release that comes without notice, as at a start, is stored afterwards.
"""

from gossipbook.log.clock import DEFAULT_TOLERANCE_MS, hlc_at, hlc_milliseconds
from gossipbook.replica.replica import Replica

WRITE_LEAD_MS = 50
"""The time that the disk gets before a release. With more, a series of releases would need more
frequent writes than the batches of received entries do.
"""

LONGEST_WAIT_MS = 60_000
"""The timer of an entry that is voided while it is held back lasts no longer than this."""


class StoredClock:
    """Decides which clock a write stores, and when the clock alone needs a write."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._written_hlc = 0

    def record(self, hlc: int) -> None:
        """Record a clock that the store holds, or is about to."""
        if hlc > self._written_hlc:
            self._written_hlc = hlc

    def advance(self, local_ms: int) -> int:
        """Record and return the clock for a write that begins now."""
        replica = self._replica
        hlc = replica.clock.high_water
        release_ms = None if replica.has_witnesses else self._next_release_ms(local_ms)
        if release_ms is not None and release_ms <= local_ms + DEFAULT_TOLERANCE_MS:
            hlc = max(hlc, hlc_at(local_ms + replica.settings.tolerance_ms))
        self.record(hlc)
        return hlc

    def wait_us(self, local_ms: int) -> int | None:
        """Return 0 if the clock needs a write now, and otherwise the time after which to ask again.
        Return None if no release needs one.
        """
        replica = self._replica
        if replica.has_witnesses or not replica.delivery.held_back_count:
            return None
        covered_ms = hlc_milliseconds(self._written_hlc) + DEFAULT_TOLERANCE_MS
        if replica.clock.high_water > hlc_at(covered_ms):
            return 0
        release_ms = self._next_release_ms(local_ms)
        if release_ms is None:
            return None
        # Only the next release is known. If that one is covered, others may follow it closely.
        uncovered_ms = max(release_ms, covered_ms - replica.settings.tolerance_ms)
        wait_ms = max(0, uncovered_ms - WRITE_LEAD_MS - local_ms)
        return min(wait_ms, LONGEST_WAIT_MS) * 1_000

    def _next_release_ms(self, local_ms: int) -> int | None:
        """Return the time of the next release, unless that is overdue. The local clock may then be
        years fast, and storing it would keep the key from signing for as long.
        """
        release_ms = self._replica.delivery.next_release_ms
        if release_ms is None or release_ms < local_ms - WRITE_LEAD_MS:
            return None
        return release_ms
