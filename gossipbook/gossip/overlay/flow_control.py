"""Flow control for bulk transfers, and timeouts that adapt to a link's round trip.

The window follows BBR's model of a path, without its pacing and its probing phases.

A link is one FIFO stream, so pings and votes queue behind any data that was requested before them.
The receiver therefore limits the bytes in flight to the bandwidth-delay product, plus a short
queue::

    window = delivery rate x (round trip without queueing + queue time)

While the line has spare capacity, responses arrive after one round trip and the window grows. Once
the line is saturated, the rate and the window level off. The rate is sampled as in BBR (Cardwell et
al., 2016).
"""

from collections.abc import Iterable
from typing import NamedTuple

from gossipbook.gossip.overlay.allowance import SMALL_FRAME_BYTES, transit_us
from gossipbook.gossip.overlay.link import Link

MIN_WINDOW_BYTES = 16_384
MAX_WINDOW_BYTES = 4_194_304

MIN_QUEUE_US = 250_000
MAX_QUEUE_US = 1_000_000
"""The maximum queueing delay that a receive window allows. The allowed delay is one round trip, but
at least ``MIN_QUEUE_US`` and at most this value.
"""

IDLE_US = 5_000_000
"""After this much idle time, a link's queue is assumed to be empty. The link's base round trip,
which excludes queueing delay, is then measured again.
"""

MAX_ROUND_TRIP_US = 5_000_000
"""The cap on the round trip used for timeouts, since a Byzantine peer can delay its pongs at will.
"""

SERVING_US = 2_000_000
"""The time that a peer gets to serve a request, apart from the transit of its response."""

SMALL_RESPONSE_US = SERVING_US + transit_us(SMALL_FRAME_BYTES)
"""The time for a response without an allowance: 4 s."""

MAX_QUEUED_US = 60_000_000
"""The longest wait for a response that is not proven lost, if no other link could be asked. A
repeated request would only queue behind it. The time suffices for 240 kB on the slowest line.
"""


def round_trip_us(link: Link) -> int:
    """Return the capped round trip on which this link's timeouts are based."""
    return min(link.round_trip_us, MAX_ROUND_TRIP_US)


def slowest_round_trip_us(links: Iterable[Link]) -> int:
    """Return the longest of these links' round trips; 0 without links."""
    return max(map(round_trip_us, links), default=0)


def timeout_us(link: Link, base_us: int) -> int:
    """Return ``base_us`` plus two round trips, which allow for one retransmission by TCP."""
    return base_us + 2 * round_trip_us(link)


def response_timeout_us(link: Link, sources: Iterable[Link], now_us: int) -> int:
    """Return the time after which a response is overdue: 4 s, or up to 10 s for a large one, plus
    two round trips.
    """
    transfer_us = link.transfer_us if awaits_large_frame(link, sources, now_us) else 0
    return timeout_us(link, max(SMALL_RESPONSE_US, SERVING_US + transfer_us))


def awaits_large_frame(link: Link, sources: Iterable[Link], now_us: int) -> bool:
    """Return whether a request gets the link's allowance. A large frame keeps a slow link silent,
    so one that sends other frames gets none, unless no other source could be asked.
    """
    if not link.transfer_us:
        return False
    return now_us >= link.heard_us + SERVING_US or not has_other_source(link, sources, now_us)


def is_lost(link: Link, asked_us: int) -> bool:
    """Return whether an unanswered request that was sent at ``asked_us`` is proven lost. The proof
    is the answer to a ping that was sent later.
    """
    return link.trips.answered_sent_us > asked_us


def is_congested(link: Link, now_us: int) -> bool:
    """Return whether the link's pongs are delayed by more queueing than flow control allows."""
    return link.trips.waited_us(now_us) > link.clock.round_trip_us + MAX_QUEUE_US


def is_bypassed(link: Link, sources: Iterable[Link], now_us: int) -> bool:
    """Return whether to ask another source at once, whatever the link's allowance. A stale link is
    more likely dead than slow if another is not congested, since a slow line would delay both.
    """
    return link.is_stale and has_other_source(link, sources, now_us)


def has_other_source(link: Link, sources: Iterable[Link], now_us: int) -> bool:
    """Return whether one of the sources is another link that is not congested."""
    return any(source is not link and not is_congested(source, now_us) for source in sources)


def is_busy(link: Link, now_us: int) -> bool:
    """Return whether even a small response may be late, because it queues behind other data."""
    return bool(link.transfer_us) or is_congested(link, now_us)


class Mark(NamedTuple):
    """The starting point of a delivery rate sample: when a request was sent, and how many bytes the
    transfer had received by then.
    """

    asked_us: int
    delivered_bytes: int


class Window:
    """The receive window of a transfer, sized by its measured delivery rate."""

    __slots__ = ("_base_us", "bytes_per_s", "delivered_bytes", "delivered_us")

    def __init__(self) -> None:
        self.bytes_per_s = 0
        """The latest delivery rate; 0 before the first response."""
        self.delivered_bytes = 0
        self.delivered_us = -IDLE_US
        """When the latest response arrived."""
        self._base_us = 0

    def mark(self, now_us: int) -> Mark:
        """Return the starting point of a delivery rate sample, for a request that is sent now. Pass
        it to ``deliver`` with the response.
        """
        return Mark(now_us, self.delivered_bytes)

    def deliver(self, link: Link, mark: Mark, size_bytes: int, now_us: int) -> None:
        """Record a full or partial response, and update the delivery rate."""
        if not self._base_us or mark.asked_us >= self.delivered_us + IDLE_US:
            self._base_us = round_trip_us(link)
        self._base_us = min(self._base_us, link.round_trip_us or self._base_us)
        self.delivered_bytes += size_bytes
        self.delivered_us = now_us
        took_us = max(1, now_us - mark.asked_us)
        self.bytes_per_s = (self.delivered_bytes - mark.delivered_bytes) * 1_000_000 // took_us

    @property
    def size_bytes(self) -> int:
        """The number of bytes that may be in flight."""
        queue_us = min(max(self._base_us, MIN_QUEUE_US), MAX_QUEUE_US)
        size_bytes = self.bytes_per_s * (self._base_us + queue_us) // 1_000_000
        return min(max(size_bytes, MIN_WINDOW_BYTES), MAX_WINDOW_BYTES)

    def has_room(self, requested_bytes: int, frame_bytes: int, now_us: int) -> bool:
        """Return whether the receive window has room to request another frame. A single frame may
        be larger than the window. Therefore, the bytes of the next frame that have presumably
        arrived do not count as in flight.
        """
        arrived_bytes = self.bytes_per_s * (now_us - self.delivered_us) // 1_000_000
        return requested_bytes - min(arrived_bytes, frame_bytes) < self.size_bytes
