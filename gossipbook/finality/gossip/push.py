"""Push gossip with witnesses, where an entry waits for its causal dependencies.

Bob's order names Ann's as a dependency, if his peer held hers when it signed. A peer that receives
his first can neither apply nor seal it. So a sender passes on what its own entries may depend on,
and a receiver fetches what is still missing.
"""

from collections.abc import Callable
from typing import Any

from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.push import PushGossip
from gossipbook.gossip.targets import BACKUP, PUSH
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import Entry
from gossipbook.replica.replica import Added


class WitnessPush(PushGossip):
    """Also sends and fetches dependencies, and measures how long entries take to arrive."""

    def __init__(self, context: Context, **components: Any) -> None:
        super().__init__(context, **components)
        self.timely_callbacks: list[Callable[[Entry], None]] = []
        """Called with each pushed entry whose age shows its delay."""

    def _matters_despite_fork(self, log: AuthorLog, entry: Entry) -> bool:
        """Our own void entries are reported."""
        return entry.key == self._own_id or super()._matters_despite_fork(log, entry)

    def _goes_with_own(self, mode: int) -> bool:
        return mode != BACKUP

    def _on_added(self, added: Added, link: Link | None, *, is_fetched: bool) -> None:
        if added.entries and not is_fetched:
            self._measure_delay(added.entries[0], link)
        super()._on_added(added, link, is_fetched=is_fetched)
        if link is not None:
            self._fetch_dependencies(link, added.entries)

    def _measure_delay(self, entry: Entry, link: Link | None) -> None:
        """An entry that is older than its link has waited for that link, so its age is no delay."""
        age_us = (self._outbox.local_ms - entry.time_ms) * 1_000
        if link is None or age_us <= self._outbox.now_us - link.opened_us:
            for callback in self.timely_callbacks:
                callback(entry)

    def _fetch_dependencies(self, link: Link, entries: list[Entry]) -> None:
        """Schedule requests for the missing causal dependencies of the entries that a link has
        delivered, and of its peer's own. A sender should hold them, and an author must.
        """
        delivery = self._replica.delivery
        dependents = entries + delivery.first_waiting(self._replica.log_id_of(link.peer_id))
        for author, length in delivery.missing_dependencies(dependents).items():
            self._fetching.presume(link, author, length)
            self._fetching.want(author, self._pull_delay_us(link, author), length)

    def offer_own_tail(self, link: Link) -> None:
        """Spread our unsealed entries again if a new link lacks some. A cancel that was signed
        offline must not wait for an exchange of heads, which a state sync holds back.
        """
        log = self._replica.log_of(self._own_id)
        if log is None:
            return
        if log.length > max(log.sealed_length, link.presumed_length(log.author)):
            self.spread(log.author, PUSH)

    def push_before_seal(self) -> None:
        """At a sole witness, push the pending entries now, or the seal's receivers fetch them."""
        if self._targets.is_hub and any(mode != BACKUP for mode in self._pending.values()):
            self._own_gossip_us = 0
            self._last_gossip_us = self._outbox.now_us - self._gap_us()
            self.push()
