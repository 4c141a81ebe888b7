"""The time limit of a volunteer's stop, which all its waits for other peers share.

Docker kills a process 10 s after SIGTERM. The waits leave 2 s of that for the program's services,
for closing the store, and for a folder's stop stamp.
"""

from enum import Enum
from math import inf

import trio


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

    def __init__(self, *, is_limited: bool) -> None:
        self._began_s = trio.current_time() if is_limited else inf

    def left_s(self, phase: Phase, at_most_s: float = inf) -> float:
        """Return how long a wait of this phase may take from now."""
        return max(0, min(at_most_s, self._began_s + phase.value - trio.current_time()))
