"""Freshness with witnesses: as of when this peer has the latest seals.

There are two questions, because a sole witness has the latest seals without asking anybody::

    this peer                       has the entries as of         has the seals as of
    is caught up                    now                           now
    is not                          its latest finished catch-up  the same
    is not, but makes all seals     the same                      now
    recovers as the sole witness    no time                       no time
"""

from collections.abc import Callable

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.freshness import BEFORE_START_US, Freshness
from gossipbook.gossip.overlay.peering import Peering


class SealFreshness(Freshness, FinalityComponent):
    """Also answers whether this peer holds the seals that existed at a given time."""

    def __init__(
        self,
        context: Context,
        peering: Peering,
        is_caught_up: bool,
        *,
        is_recovering_alone: Callable[[], bool],
        has_all_seals: Callable[[], bool],
    ) -> None:
        super().__init__(context, peering, is_caught_up)
        self._is_recovering_alone = is_recovering_alone
        self._has_all_seals = has_all_seals
        self.was_recovering_alone = False
        """Whether a recovery has begun since this peer was last caught up with a member."""

    def has_entries(self, as_of_us: int) -> bool:
        return not self.is_recovering_alone and super().has_entries(as_of_us)

    def has_seals(self, as_of_us: int) -> bool:
        """Return whether this peer has the seals that existed then, as far as it can know."""
        return self.has_entries(as_of_us) or self.has_all_seals

    @property
    def has_all_seals(self) -> bool:
        """Whether this peer is a sole witness that needs no link to have the latest seal."""
        return self._has_all_seals()

    @property
    def has_been_current(self) -> bool:
        """Whether this peer has had the latest seal at any time since it started."""
        return self.has_seals(BEFORE_START_US)

    @property
    def is_presumed(self) -> bool:
        return super().is_presumed and not self.has_all_seals

    @property
    def is_recovering_alone(self) -> bool:
        """Whether this peer is a sole witness whose store may lack seals of its own."""
        return self._is_recovering_alone()

    @property
    def needs_no_link(self) -> bool:
        """Whether a sole witness's recovery has ended, but the members that answered it have left
        before the witness could catch up. It holds what they held.
        """
        return self.was_recovering_alone and not self._peering.links and self.has_all_seals

    def awaits_seal_number(self) -> bool:
        """Return whether a link's first ``Compare`` was lost, so that any number of seals may be
        missing. No message requests another, so the wait has a limit. That counts from the oldest
        link, or a liar could renew it by linking again.
        """
        links = self._peering.links.values()
        if not links or self._sole_witness.makes_all_seals:
            return False
        since_us = self._outbox.now_us - self._config.patience_us
        is_in_time = all(link.opened_us > since_us for link in links)
        return is_in_time and any(link.seal_number < 0 for link in links)

    def follow_recovery(self) -> None:
        if self.is_recovering_alone:
            self.was_recovering_alone = True
        elif self.is_caught_up and self._peering.member_links():
            self.was_recovering_alone = False
