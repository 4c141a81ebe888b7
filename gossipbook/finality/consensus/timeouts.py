"""Consensus timeouts, adapted to the round-trip times to the other witnesses."""

from collections.abc import Iterable
from typing import NamedTuple

from gossipbook.finality.replica.seal_builder import MAX_CLOCK_ERROR_MS
from gossipbook.gossip.framework.config import GossipConfig

LONGEST_ROUND_TRIP_US = 10_000_000
"""The cap on the round-trip time from which consensus timeouts are derived. It limits how far
Byzantine witnesses can extend the timeouts by answering pings late.
"""


class SealTimeouts(NamedTuple):
    """The consensus timeouts: the configured values, extended as far as slow links require."""

    view_us: int
    """The timeout of the first view of a seal."""
    resend_us: int
    fetch_us: int
    stalled_us: int
    max_age_ms: int
    """The maximum age of a newly proposed seal. An older proposal is refused."""


def seal_timeouts(config: GossipConfig, round_trips_us: Iterable[int], needed: int) -> SealTimeouts:
    """Return the consensus timeouts, based on the ``needed`` shortest of these round-trip times.

    Slower witnesses cannot extend the timeouts, however late they answer.
    """
    nearest_us = sorted(round_trips_us)[:needed]
    trip_us = min(max(nearest_us, default=0), LONGEST_ROUND_TRIP_US)
    # An entry reaches the leader, a witness fetches it, and the proposal is accepted: 2.5 trips.
    return SealTimeouts(
        view_us=max(config.seal_patience_us, 3 * trip_us),
        resend_us=max(config.seal_resend_us, 2 * trip_us),
        fetch_us=max(config.quick_fetch_us, trip_us),
        stalled_us=max(config.seal_stalled_us, 5 * trip_us),
        max_age_ms=max(MAX_CLOCK_ERROR_MS, 3 * trip_us // 1_000),
    )
