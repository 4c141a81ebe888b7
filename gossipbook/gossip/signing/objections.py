"""The two objections that a link can raise in the double-sign check, and how long each lasts.

It can claim that our log is longer than we know. Such claims expire together, in *cohorts*. A peer
whose claim has expired, or that has withdrawn it, cannot make another. A further peer can, since it
may be the honest holder of the entries. But its cohort expires sooner, and the number of cohorts is
limited because keys may be free.

Or it can report another process with our key (``KeyInUse``). A peer keeps links to only two
processes with one key, and turns further ones away. If a process forgot the report with its link,
two processes could each count only the peer that confirms it, and both would sign. So a report
counts until its sender confirms our log, or stays out of reach.
"""

from collections.abc import Iterable

from gossipbook.gossip.framework.claims import CLAIM_TIMEOUT_US, ClaimTimer
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.identity import PeerId
from gossipbook.util.limits import drop_oldest

LATER_TIMEOUT_US = 5_000_000
MAX_COHORTS = 4

MAX_CLAIMANTS = 1_024

REDIAL_US = 2_000_000
"""The interval at which we redial a peer whose report still counts, to renew or end the report."""

REPORT_US = 10_000_000
"""How long a report counts without a link to its sender: a redial, and a slow handshake."""


class LengthClaims:
    """The claims of the current cohort, and the peers whose claims have ended."""

    def __init__(self) -> None:
        self.timer = ClaimTimer()
        self._lengths: dict[PeerId, int] = {}  # a claim outlasts its link
        self._refuted: dict[PeerId, None] = {}
        self._cohorts_expired = 0
        self._is_waiting = False

    @property
    def length(self) -> int:
        """The greatest length that is claimed."""
        return max(self._lengths.values(), default=0)

    @property
    def timeout_us(self) -> int:
        """How long the claims of this cohort may keep us waiting without progress."""
        return LATER_TIMEOUT_US if self._cohorts_expired else CLAIM_TIMEOUT_US

    def add(self, peer_id: PeerId, length: int, *, has_delivered: bool = False) -> bool:
        """Record a claim, and return whether it counts. It always does if the peer has just
        delivered entries of our log.
        """
        is_credible = peer_id not in self._refuted and self._cohorts_expired < MAX_COHORTS
        if not (is_credible or has_delivered):
            return False
        self._lengths[peer_id] = max(length, self._lengths.get(peer_id, 0))
        drop_oldest(self._lengths, MAX_CLAIMANTS)
        return True

    def withdraw(self, peer_id: PeerId, held: int) -> None:
        """Lower a peer's claim to the length that it admits to holding."""
        if held < self._lengths.get(peer_id, 0):
            self._lengths[peer_id] = held
            self._refute([peer_id])

    def wait(self, now_us: int, *, progress: int) -> int:
        """Record that claims keep us waiting, and return for how long their cohort has run.

        A cohort whose claims were withdrawn still ends at its deadline. A claim that arrives after
        that starts the next cohort.
        """
        if not self._is_waiting and self.timer.wait(now_us, progress=progress) >= self.timeout_us:
            self._start_next_cohort()
        self._is_waiting = True
        return self.timer.wait(now_us, progress=progress)

    def stop_waiting(self) -> None:
        """Record that no claim keeps us waiting any more."""
        self._is_waiting = False

    def expire(self) -> None:
        """Discard the claims of this cohort."""
        self._refute(self._lengths)
        self._lengths = {}
        self._start_next_cohort()

    def _start_next_cohort(self) -> None:
        self._cohorts_expired += 1
        self.timer.reset()

    def _refute(self, peer_ids: Iterable[PeerId]) -> None:
        self._refuted.update(dict.fromkeys(peer_ids))
        drop_oldest(self._refuted, MAX_CLAIMANTS)


class DuplicateReports(Component):
    """The peers that have reported another process with our key. Each key counts once."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self._expiry_us: dict[PeerId, int] = {}  # applies while the reporter is not linked
        self._outbox.add_timer("duplicate reports", self._review)
        peering.link_lost_callbacks.append(self._on_link_lost)

    @property
    def reporters(self) -> list[PeerId]:
        return list(self._expiry_us)

    def add(self, peer_id: PeerId) -> None:
        """Record a linked peer's report."""
        self._expiry_us[peer_id] = self._outbox.now_us + REPORT_US
        drop_oldest(self._expiry_us, self._config.address_book_limit)
        self._outbox.after("duplicate reports", REDIAL_US)

    def withdraw(self, peer_id: PeerId) -> None:
        """Discard a peer's report, if any, because that peer now confirms our log."""
        self._expiry_us.pop(peer_id, None)

    def _on_link_lost(self, link: Link) -> None:
        if link.peer_id in self._expiry_us:
            self._expiry_us[link.peer_id] = self._outbox.now_us + REPORT_US

    def _review(self) -> None:
        """Redial the reporters that are not linked, and discard the reports that have expired."""
        for peer_id, expiry_us in list(self._expiry_us.items()):
            if peer_id in self._peering.by_peer:
                continue
            if self._outbox.now_us < expiry_us:
                self._peering.address_book.retry(peer_id)
                self._outbox.after("dial", 0)
            else:
                self.withdraw(peer_id)
                self._outbox.after("confirm", 0)
        if self._expiry_us:
            self._outbox.after("duplicate reports", REDIAL_US)
