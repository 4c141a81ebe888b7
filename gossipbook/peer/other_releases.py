"""Reports the peers that run another release, whichever end has dialled.

A TLS handshake or a guest's first frame shows another link version, and so does any frame on a link
(``connections.py``). Anybody who can reach our port or gossip an address can claim one. So a report
changes nothing but the log, each place is reported once, and all reports share a budget.
"""

from collections import deque
from collections.abc import Callable
from math import inf

import trio

from gossipbook.framework.events import DialRefused
from gossipbook.framework.interface import OTHER_RELEASE
from gossipbook.util.limits import drop_oldest

QUIET_S = 900.0
"""A place is reported again only after this long an absence, which outlasts any backoff."""

MAX_REPORTS = 8
"""The budget for any period of ``QUIET_S``."""

MAX_PLACES = 1_024

CURRENT_S = 5.0
"""How long a refusal holds. A peer that we dial repeats it sooner."""


class OtherReleases:
    """The reported places: addresses that we have dialled, and hosts or keys that have dialled."""

    def __init__(self, emit: Callable[[DialRefused], None]) -> None:
        self._emit = emit
        self._seen_s: dict[str, float] = {}
        self._reported_s = deque([-inf] * MAX_REPORTS, maxlen=MAX_REPORTS)

    def report(self, place: str) -> None:
        """Emit ``DialRefused``, unless this place or too many others have been reported."""
        now_s = trio.current_time()
        if self._seen_s.get(place, -inf) <= now_s - QUIET_S:
            if self._reported_s[0] > now_s - QUIET_S:
                return
            self._reported_s.append(now_s)
            self._emit(DialRefused(place, OTHER_RELEASE))
        self._seen_s[place] = now_s
        drop_oldest(self._seen_s, MAX_PLACES)

    def refusals(self, within_s: float = CURRENT_S) -> list[DialRefused]:
        """Return the events of the places that have lately been seen."""
        since_s = trio.current_time() - within_s
        places = [place for place, seen_s in self._seen_s.items() if seen_s > since_s]
        return [DialRefused(place, OTHER_RELEASE) for place in places]
