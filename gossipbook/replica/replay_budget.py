"""The replay budget: limits a market's deep replays by the time that they really take.

``MarketReplica`` pauses after a deep replay by an estimate, which is all that a simulation has. A
subscriber or a slow machine makes the replay outlast that pause. So the trio driver reports each
duration, and a pause in proportion to it is owed from the replay's end.

Replays form a *series* until all their pauses have passed. The longest one is left out of the
account, so that the orders which follow the end of a partition do not wait for its pause::

    two late orders      ##  ##
    steady backdating    ####    ##      ##      ##      ##

In virtual time a replay takes no time, so nothing is owed, and runs stay deterministic.
"""

from gossipbook.replica.market import REPLAY_PAUSE_FACTOR

MAX_DURATION_US = 20_000_000
"""No replay counts for more, since its process may have been suspended. The longest pause is thus
a minute.
"""


class ReplayBudget:
    """The pauses that one market owes. All times are monotonic."""

    def __init__(self) -> None:
        self._series_ends_us = 0
        self._largest_charge_us = 0

    @property
    def paused_until_us(self) -> int:
        """The earliest time for the next deep replay."""
        return self._series_ends_us - self._largest_charge_us

    def charge(self, *, began_us: int, ended_us: int) -> None:
        """Account for a deep replay, and for the pause after it."""
        began_us = max(began_us, ended_us - MAX_DURATION_US)
        if began_us > self._series_ends_us:
            self._series_ends_us = began_us
            self._largest_charge_us = 0
        charge_us = (1 + REPLAY_PAUSE_FACTOR) * (ended_us - began_us)
        self._series_ends_us += charge_us
        self._largest_charge_us = max(self._largest_charge_us, charge_us)
