"""The time limit of a volunteer's stop, which all its waits for other peers share.

Docker kills a process 10 s after SIGTERM. The waits leave 2 s of that for the program's services,
for closing the store, and for a folder's stop stamp.

On a slow line, a handover may not fit into that time, and abandoning it would stall the market. So
there the waits have no shared limit, whatever Docker allows.
"""

from enum import Enum
from math import inf

import trio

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
    """The time left of a stop that begins now, at a peer whose slowest link has this round trip."""

    def __init__(self, *, is_volunteer: bool, round_trip_us: int) -> None:
        is_limited = is_volunteer and round_trip_us <= SLOW_ROUND_TRIP_US
        self._began_s = trio.current_time() if is_limited else inf

    def left_s(self, phase: Phase, at_most_s: float = inf) -> float:
        """Return how long a wait of this phase may take from now."""
        return max(0, min(at_most_s, self._began_s + phase.value - trio.current_time()))
