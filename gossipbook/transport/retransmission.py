"""When a simulated TCP link sends a lost message again. The times are those of Linux.

With T for the retransmission timeout, a round trip plus 240 ms (RFC 6298)::

    a lone message is lost    it is sent again after T as a tail loss probe, then after T, 2 T, 4 T
    another follows it soon   that one's acknowledgement shows the loss sooner (RACK, RFC 8985)
    an outage                 the oldest message is tried in the same way, and all others wait

The model has no congestion window, and treats a message of any size as one packet.
"""

MIN_TIMEOUT_US = 240_000
"""Linux adds 200 ms to the round trip, which it measures with acknowledgements delayed by 40 ms."""
MAX_TIMEOUT_US = 120_000_000
MAX_RETRIES = 15
"""Linux then gives up, after about a quarter of an hour. A peer has long closed the link."""


class Retransmission:
    """The retransmission timer of one direction of a TCP connection."""

    __slots__ = ("_held_count", "_sent_us", "held_until_us", "round_trip_us")

    def __init__(self, round_trip_us: int) -> None:
        self.round_trip_us = round_trip_us
        self.held_until_us = 0
        """Nothing arrives before this time, at which an outage's oldest message is tried again."""
        self._held_count = 0
        self._sent_us = -MAX_TIMEOUT_US

    def delay_us(self, loss_count: int, *, sent_us: int) -> int:
        """Return the delay of a message that is sent at this time, and lost so often in a row.

        The next message is not known yet, so it is expected after the same gap as this one.
        """
        gap_us, self._sent_us = sent_us - self._sent_us, sent_us
        fast_us = gap_us + self.round_trip_us * 5 // 4
        return sum(min(fast_us, self._timeout_us(count)) for count in range(loss_count))

    def hold(self, now_us: int) -> None:
        """Record that an outage has kept the oldest message from arriving now."""
        self.held_until_us = now_us + self._timeout_us(self._held_count)
        self._held_count += 1

    @property
    def has_given_up(self) -> bool:
        return self._held_count > MAX_RETRIES

    def on_delivered(self) -> None:
        self._held_count = 0

    def _timeout_us(self, failure_count: int) -> int:
        doublings = min(max(failure_count - 1, 0), MAX_RETRIES)
        return min((MIN_TIMEOUT_US + self.round_trip_us) << doublings, MAX_TIMEOUT_US)
