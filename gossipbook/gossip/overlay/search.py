"""The search for live peers after a mass failure.

If most links fall silent at once, most known addresses may be dead too, and each dial to one would
hold up the next until its timeout. So the peer *searches*: for a few seconds, neither silent links
nor unanswered dials count towards the links that it needs, and ``dialling.py`` starts further
dials. They are staggered as in Happy Eyeballs (RFC 8305), and respect every backoff.

Silence is easy to fake, so all searches share a budget of dials. The silent links may also recover,
or slow dials may all succeed. Once the search is over, the peer therefore closes the outbound links
that it does not need.
"""

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.util.limits import TokenBucket

SEARCH_US = 10_000_000
"""How long a search continues after the silence, unless its budget ends first."""

STAGGER_US = 250_000
"""How long a search waits for a dial before it starts another, or four round trips if that is
longer: a handshake takes 3.5.
"""

BUDGET_DIALS = 64
REFILL_S = 10
"""Searches may start ``BUDGET_DIALS`` dials, and earn another one in this time. So in the long run,
neither an outage nor a hostile peer can add more than six dials a minute.
"""

LATE_ANSWER_US = 30_000_000
"""For this long after a search, its dials may still succeed: they stay open for up to 23 s."""


class Search(Component):
    """Decides when to search, limits the dials of searches, and closes their surplus links."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self.stagger_us = STAGGER_US
        """How long a dial of the present search counts as a link."""
        self._until_us: int | None = None
        self._budget_s = TokenBucket(1, BUDGET_DIALS * REFILL_S)  # a dial costs `REFILL_S`
        peering.pings.ping_round_callbacks.append(self._after_pings)
        peering.pings.liveness.stale_callbacks.append(self._start_if_silent)

    @property
    def is_running(self) -> bool:
        now_us = self._outbox.now_us
        if self._until_us is None or now_us >= self._until_us:
            return False
        return not self._budget_s.is_empty(now_us)

    def charge(self, dial_count: int) -> None:
        """Take the dials that a running search has started from its budget."""
        self._budget_s.take(dial_count * REFILL_S, self._outbox.now_us)

    def _after_pings(self) -> None:
        self._start_if_silent()
        if self._until_us is None or self.is_running:
            return
        if self._outbox.now_us < self._until_us + LATE_ANSWER_US:
            self._close_surplus_links()

    def _start_if_silent(self) -> None:
        """Start or prolong a search if most links are stale."""
        if self._peering.address_book.peer_count <= self._config.link_target:
            return  # we want a link to every known peer, and dial them all at once anyway
        now_us, links = self._outbox.now_us, self._peering.links.values()
        stale = [link for link in links if link.is_stale]
        if 2 * len(stale) > len(links):
            if not self.is_running:
                self._outbox.after("dial", 0)
            self._until_us = now_us + SEARCH_US
            round_trips_us = sorted(link.round_trip_us for link in stale)
            self.stagger_us = max(STAGGER_US, 4 * round_trips_us[len(stale) // 2])

    def _close_surplus_links(self) -> None:
        """Close the newest outbound links, down to the usual number."""
        links = [link for link in self._peering.links.values() if link.is_responsive]
        outbound = [link for link in links if link.dialled]
        wanted_count = self._peering.outbound_target(inbound_count=len(links) - len(outbound))
        surplus_count = len(outbound) - max(wanted_count, 1)
        for link in reversed(outbound):
            if surplus_count > 0 and not self._peering.is_essential(link):
                self._peering.replace_link(link, "we have enough other links")
                surplus_count -= 1
