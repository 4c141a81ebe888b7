"""Have we caught up: is everything here that the links held when they told us?

A link tells what it holds when it opens. Whatever of that is missing here, the link *owes* us. A
peer has caught up once no link owes it anything; entries that come in while trading are owed by
nobody. When something that a link told of later has been missing for a second (a partition has
healed, say), the peer is behind until the links have brought what they owe by then.

What is here may still be held back, because it is dated ahead of our clock. If it is due by the
clocks of the links, ours is slow, and we have not caught up: the books lack orders that the others
see. One link is enough to keep a newcomer waiting, but not to let a peer fall behind.

Paying a large debt takes time, in which the others trade on. So the link then owes what it has
announced since, until it pays within a second. On slow lines, that "second" is four round trips.

A Byzantine link must not hold a peer up. So a link has five seconds and two round trips to bring
what it owes, and the bytes that arrive earn more time. A link that runs out of time is ignored, but
only if another link owes nothing, and never while a certified checkpoint is being fetched.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from gossipbook.gossip.anti_entropy import AntiEntropy
from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.events import CaughtUp, FellBehind
from gossipbook.gossip.fetching import Fetching
from gossipbook.gossip.flow_control import round_trip_us, slowest_round_trip_us, timeout_us
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.identity import PeerId
from gossipbook.replica.replica import Replica
from gossipbook.signing.own_log import OwnLog
from gossipbook.sync.state_sync import Joining
from gossipbook.sync.trade_totals import AgreedSums

MAX_LAG_US = 1_000_000
"""A clock that is slow by less than this holds nothing back for long enough to matter."""


@dataclass(slots=True)
class _Debt:
    """Entries that a link told of and that are missing here, and the time it has to bring them."""

    asked_us: int
    """When it was last asked to tell what it holds."""
    until_us: int
    lengths: dict[PeerId, int] | None = None
    """By author; None before it has told."""
    seal_number: int = -1
    owed_us: int = 0
    """When the debt was last brought up to date."""
    is_given_up: bool = False


class CatchingUp:
    """Tracks each link's backlog, and whether this peer has caught up."""

    def __init__(
        self,
        *,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        settling: Settling,
        peering: Peering,
        fetching: Fetching,
        agreed_sums: AgreedSums,
        anti_entropy: AntiEntropy,
        joining: Joining,
        own: OwnLog,
    ) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._settling = settling
        self._peering = peering
        self._fetching = fetching
        self._agreed_sums = agreed_sums
        self._anti_entropy = anti_entropy
        self._joining = joining
        self._own = own
        self._looked_us = 0
        knows_no_other = own.permission.is_confirmed and len(peering.address_book) == 0
        self.is_done = knows_no_other and self._has_own_log
        """A peer that knows no other has caught up as soon as it has its own log."""
        self._lacks_only_own_log = knows_no_other and not self.is_done
        self._debts = PerLink(
            lambda link: _Debt(link.opened_us, link.opened_us + self._config.patience_us)
        )
        outbox.add_timer("catch up", self.go_on)

    @property
    def _has_own_log(self) -> bool:
        """Whether our own orders are all here, as far as they ever will be."""
        permission = self._own.permission
        return permission.is_confirmed and (permission.has_ended or not self._own.has_late_entries)

    def look(self) -> None:
        """At the end of each step: has the answer changed?"""
        if self._peering.has_left:
            return
        self._peering.note_caught_up(self.is_done)
        if not self.is_done:
            for link in self._peering.links.values():
                debt = self._debts[link]
                if link.has_told and debt.lengths is None:  # in this step
                    self._owe(link, link.known)
                    debt.until_us = self._outbox.now_us + self._config.patience_us
            if self._lacks_only_own_log and self._has_own_log:
                self._lacks_only_own_log = False
                self._outbox.after("catch up", 0)
            if self._peering.links and self._outbox.due_us("catch up") is None:
                self._outbox.after("catch up", 0)
        elif self._peering.is_cut_off:
            self._fall_behind("no link is left")
        elif self._joining.is_behind:
            self._fall_behind("others have pruned what is missing here, so a checkpoint is fetched")
        elif not self._own.permission.is_confirmed:
            self._fall_behind("a peer knows more of our own log than we do")
        elif self._outbox.now_us >= self._looked_us + self._config.missing_us:
            self._look_for_gaps()

    def go_on(self) -> None:
        """See whether we have caught up, and ask the links again that have not told what they hold.

        A link that is being dialled may know more than those that stand: it is given a second.
        """
        if self.is_done or self._peering.is_cut_off:
            return
        now_us, links = self._outbox.now_us, list(self._peering.links.values())
        grace_us = max(self._config.confirm_grace_us, 2 * slowest_round_trip_us(links))
        grace_over_us = grace_us + min((link.opened_us for link in links), default=0)
        is_dialling = self._peering.dialling and now_us < grace_over_us
        unpaid = [link for link in links if not self._has_paid(link)]
        is_given_up = [self._gives_up(link) for link in unpaid]
        is_through = not unpaid or (all(is_given_up) and len(unpaid) < len(links))
        is_waiting = is_dialling or self._agreed_sums.is_awaited or self._joining.is_behind
        is_late = self._holds_due(self._outbox.clock.skew_us)
        if is_through and self._has_own_log and not (is_waiting or is_late):
            self._settling.settle()
            if not self._replica.needs_settling:
                self.is_done = True
                self._outbox.emit(CaughtUp())
                return
        for link in links:
            debt = self._debts[link]
            # Until the round trip is known, the pause doubles.
            pause_us = round_trip_us(link) or min(debt.asked_us - link.opened_us, MAX_LAG_US)
            if (
                not link.has_told
                and now_us >= debt.asked_us + self._config.tell_retry_us + pause_us
            ):
                debt.asked_us = now_us
                self._anti_entropy.ask_for_all(link)
        self._outbox.after("catch up", self._config.tell_retry_us)

    def restart(self) -> None:
        """Begin anew after a state sync: the links owe what follows the checkpoint."""
        now_us = self._outbox.now_us
        for link in self._peering.links.values():
            self._debts[link] = _Debt(now_us, now_us + self._config.patience_us)

    def _look_for_gaps(self) -> None:
        """Has something that a link told of been missing since the last look, a second ago?"""
        self._looked_us = self._outbox.now_us
        incomplete, is_behind = self._fetching.incomplete_authors, False
        for link in self._peering.links.values():
            if not self._debts[link].is_given_up and self._is_old(link, round_trip_us(link)):
                is_behind |= self._still_owes(link)  # since the last look
                self._owe(link, incomplete)
        if is_behind:
            self._fall_behind("something that others hold has been missing for a second")
        elif self._holds_due(self._outbox.clock.median_us):
            self._fall_behind("this machine's clock is slow, so orders of others are held back")

    def _holds_due(self, ahead_us: int) -> bool:
        """Whether entries are held back here that are due by clocks so far ahead of this
        machine's."""
        due_ms, clock = self._replica.next_release_ms, self._outbox.clock
        if due_ms is None or ahead_us <= clock.correction_us + MAX_LAG_US:
            return False
        return due_ms <= self._outbox.local_ms + (ahead_us - clock.correction_us) // 1_000

    def took_something(self) -> None:
        """Entries or seals have come in: that may have been the last."""
        if not self.is_done:
            self._outbox.after("catch up", self._config.coalesce_us)

    def brought(self, link: Link, size_bytes: int) -> None:
        """The link has sent this many bytes that were new to us. If it pays a debt with them, all
        links earn time, since they may share our line."""
        debt, now_us, config = self._debts[link], self._outbox.now_us, self._config
        earned_us, limit_us = size_bytes * config.patience_us_per_byte, now_us + config.patience_us
        if self.is_done:
            return
        if debt.is_given_up:  # it is slow, but delivers
            debt.is_given_up, debt.until_us = False, now_us - 2 * round_trip_us(link)
        is_paying = bool(debt.lengths) or debt.seal_number > self._replica.sealed.number
        for other in self._peering.links.values() if is_paying else (link,):
            debt = self._debts[other]
            debt.until_us = min(debt.until_us + earned_us, limit_us)

    def _fall_behind(self, reason: str) -> None:
        self.is_done = False
        for link in self._peering.links.values():
            self._debts[link].until_us = self._outbox.now_us + self._config.patience_us
        self._outbox.emit(FellBehind(reason))

    def _has_paid(self, link: Link) -> bool:
        """Return whether all that the link had announced a moment ago is here."""
        if not link.has_told or self._debts[link].lengths is None or not self._is_settled(link):
            return False
        if self._is_old(link, min(link.clock.round_trip_us, round_trip_us(link))):  # no queues
            self._owe(link, link.known)
        return self._is_settled(link)

    def _is_settled(self, link: Link) -> bool:
        debt = self._debts[link]
        if debt.seal_number < 0:  # its first comparison was lost
            debt.seal_number = link.seal_number
        has_seals = min(debt.seal_number, link.seal_number) <= self._replica.sealed.number
        return not self._still_owes(link) and has_seals

    def _is_old(self, link: Link, trip_us: int) -> bool:
        """Return whether there has been time to announce, request and send what the link owes."""
        age_us = self._outbox.now_us - self._debts[link].owed_us
        return age_us >= max(self._config.missing_us, 4 * trip_us)

    def _gives_up(self, link: Link) -> bool:
        debt = self._debts[link]
        debt.is_given_up |= self._outbox.now_us > timeout_us(link, debt.until_us)
        return debt.is_given_up

    def _owe(self, link: Link, authors: Iterable[PeerId]) -> None:
        debt = self._debts[link]
        debt.owed_us, debt.seal_number = self._outbox.now_us, link.seal_number
        owed = debt.lengths = debt.lengths or {}
        for author in authors:
            length = link.known_length(author)
            if self._lacks(author, length):
                owed.setdefault(author, length)

    def _still_owes(self, link: Link) -> bool:
        debt = self._debts[link]
        owed = debt.lengths or {}
        debt.lengths = {a: length for a, length in owed.items() if self._lacks(a, length)}
        return bool(debt.lengths)

    def _lacks(self, author: PeerId, length: int) -> bool:
        """Whether entries of ``author`` below ``length`` count and are not here."""
        ours = self._replica.head(author)
        if self._replica.is_closed(author):
            return False
        return ours.length < (length if ours.forked_at is None else min(length, ours.forked_at))
