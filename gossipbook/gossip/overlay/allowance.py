"""The allowance: the extra time that a link gets while a large frame may be in transit on it.

Only a whole frame proves life, and pings queue behind it. So a large frame on a slow line looks
like a dead link. One rule serves every kind of message, and both ends::

    small frame    no allowance: it crosses the slowest line within the usual timeouts
    large frame    its time on the slowest line, until a later ping has been answered

A peer knows the size of a frame that it sends, and estimates that of a response that it requests.
It cannot know of a frame that it has not requested, so senders keep those small.

The largest frame counts, and not the sum. Each frame that arrives ends the receiver's wait, and the
receiver's own pings end the sender's. ``liveness`` adds the allowance to the time until it closes a
link. ``flow_control`` says when a request for a chunk, totals or a block waits for it.
"""

from dataclasses import dataclass

SLOWEST_BYTES_PER_S = 4_096
"""The slowest line that a link must survive: 32 kbit/s."""

SMALL_FRAME_BYTES = 8_192
"""The largest frame without an allowance. Its 2 s on the slowest line leave an idle receiver the
time to wake and ping, before the sender's 3.5 s have passed.
"""

FULL_FRAME_BYTES = 32_768
"""The size of a full response. No frame gets more time than this one, which bounds every wait."""

ITEM_BYTES = 2_048
"""The presumed size of a requested entry or seal. Most are far smaller, but their requester cannot
know that, and a full batch of plain orders still arrives in the time that this gives it.
"""


@dataclass(slots=True)
class Allowance:
    """The largest frame that may be in transit on one link, in either direction."""

    _size_bytes: int = 0
    _expected_us: int = -1

    def expect(self, size_bytes: int, *, now_us: int, confirmed_us: int) -> None:
        """Record a frame that is sent or requested now. All that was sent or requested before
        ``confirmed_us`` has arrived, or is lost.
        """
        if size_bytes <= SMALL_FRAME_BYTES:
            return
        if self._expected_us < confirmed_us:
            self._size_bytes = 0
        self._size_bytes = max(self._size_bytes, min(size_bytes, FULL_FRAME_BYTES))
        self._expected_us = now_us

    def time_us(self, *, confirmed_us: int) -> int:
        """Return the allowance; 0 if no large frame has been expected since ``confirmed_us``."""
        return 0 if self._expected_us < confirmed_us else transit_us(self._size_bytes)


def transit_us(size_bytes: int) -> int:
    """Return the time that this many bytes take on the slowest line."""
    return size_bytes * 1_000_000 // SLOWEST_BYTES_PER_S
