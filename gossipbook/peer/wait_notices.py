"""One rule for notices: a call that has waited for about ten seconds says why, once.

While any call waits, the peer looks for the cause every second (``wait_causes.py``), and reports a
cause that has lasted. Calls that wait together share that line, and another cause gets its own.
A download reports its progress again and again.
"""

import math
from collections.abc import Hashable

import trio

from gossipbook.peer.peer import Peer
from gossipbook.peer.wait_causes import WaitCauses

REVIEW_S = 1.0

MAX_GAP_S = 3.0
"""A longer time between two reviews was a pause of this process, in which no cause could end."""


class WaitNotices:
    """Times the causes for which a peer's calls wait."""

    def __init__(self, peer: Peer) -> None:
        self._log = peer._driver.log
        self._causes = WaitCauses(peer)
        self._reviewed_s = -math.inf
        self._lasted_s: dict[Hashable, float] = {}  # by topic; minus infinity once it is reported

    def review(self) -> None:
        """Give the notice that is due. The driver calls this after each timer."""
        elapsed_s = trio.current_time() - self._reviewed_s
        if elapsed_s < REVIEW_S:
            return
        self._reviewed_s = trio.current_time()
        cause = self._causes.find()
        if cause is None:
            self._lasted_s.clear()
            return
        lasted_s = 0.0
        if cause.topic in self._lasted_s:
            lasted_s = self._lasted_s[cause.topic] + min(elapsed_s, MAX_GAP_S)
        if lasted_s >= cause.patience_s:
            self._log.waiting(cause.text, level=cause.log_level)
            lasted_s = 0.0 if cause.repeats else -math.inf
        self._lasted_s[cause.topic] = lasted_s
