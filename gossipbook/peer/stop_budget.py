"""The time limit of a volunteer's stop, which all its waits for other peers share.

Docker kills a process 10 s after SIGTERM. The waits leave 2 s of that for the program's services,
for closing the store, and for a folder's stop stamp.

On a slow line, a handover may not fit into that time, and abandoning it would stall the market. So
the shared limit ends as soon as a link is found to be slow, whatever Docker allows.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from math import inf

import trio

from gossipbook.overlay.link import Link

SLOW_ROUND_TRIP_US = 200_000
"""Beyond this, 7 s can be too short to notice that another witness has gone, and to step down."""


class Phase(Enum):
    """The waits of a stop, in order. A value is the second of the stop by which that wait ends, so
    a blocked one leaves time for the later ones.
    """

    EXPIRY = 3.0  # of halted orders, which takes about 2 s
    STEP_DOWN = 7.0
    DEPARTURE = 7.75
    GOODBYE = 8.0


class StopBudget:
    """The time left of a stop that begins now. Unless ``is_limited``, each wait has only its own
    limit.
    """

    def __init__(self, *, is_limited: bool, links: Callable[[], Iterable[Link]]) -> None:
        self._began_s = trio.current_time() if is_limited else inf
        self._links = links

    def left_s(self, phase: Phase, at_most_s: float = inf) -> float:
        """Return how long a wait of this phase may take from now."""
        if any(map(_is_slow, self._links())):
            self._began_s = inf
        return max(0, min(at_most_s, self._began_s + phase.value - trio.current_time()))


def _is_slow(link: Link) -> bool:
    """The typical round trip is a median, which shows a change only after several pings."""
    return max(link.round_trip_us, link.trips.latest_us) > SLOW_ROUND_TRIP_US
