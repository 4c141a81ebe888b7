"""Catch-up tracking: decides when to emit ``CaughtUp`` and ``FellBehind``.

When a link opens, the remote peer reports its frontier. The entries and seals in it that are
missing here are that link's *backlog*. Each link is in one of these phases::

    phase               ends when                                   next
    AWAITING_PING       we have pinged it, and asked for its state  AWAITING_PONG
    AWAITING_PONG       it answers a ping of this refresh           AWAITING_FRONTIER
    AWAITING_FRONTIER   its frontier fills the backlog              DELIVERING
    DELIVERING          the backlog is empty, and no hold is active DELIVERED
    DELIVERED           the backlog is refilled                     DELIVERING

A link starts in ``AWAITING_FRONTIER``, and does so again after a state sync. The first two phases
exist only during a refresh (see below), in which every link starts from the top. Timing out is no
phase: a link whose deadline has passed still moves through the table, but is no longer waited for.
If this peer catches up without its pong, it skips to ``AWAITING_FRONTIER``. The last two phases are
told apart only while a link must deliver, so a caught-up peer's links usually stay ``DELIVERING``.

This peer has caught up once every backlog is empty; entries that arrive in normal trading are not
part of any backlog. From then on, a periodic check refills the backlogs, with or without a
frontier. If those entries stay missing for a second, as after a partition heals, the peer has
fallen behind until it has received the new backlogs.

Fetching a large backlog takes time, during which trading continues. The backlog is therefore
refilled with what the link has announced since, until it drains within a second. On slow lines,
four round trips replace that second.

The backlogs must also be applied, so the peer waits for the replays that are deferred when the last
one arrives. Later replays do not count: a link that keeps backdating always leaves one waiting.

A frontier with thousands of new authors takes several scans (``gossip/anti_entropy.py``). A link
that has delivered the logs of one returns to ``AWAITING_FRONTIER``, and gets no new time for that.
If honest scans outlast the deadline, and another link has nothing to deliver, this peer can count
as caught up before it has all logs.

A link may itself be catching up, so that its frontier is only a part of the market. It announces
that in its pings, to each link that has not reported what it awaits. So the peers from which it
fetches never wait for it. A peer that waits for such a link passes the news on, with a distance::

    Ann ------ Bob --- 1 --> Cat --- 2 --> Dan --- 3 --> Eve
    has all    fetches       waits         waits         waits, and announces nothing

The limit on the distance ends a wait that runs in a circle. A link that announces a distance
*holds* this peer: it has not delivered until it has withdrawn that, and has sent its frontier anew.
It can do so once in a catch-up, since peers in a busy market always await something. A caught-up
peer falls behind only if all its links announce a distance, or one liar could stall a whole market.

A received entry may still be held back because it is dated ahead of our clock. If it is due by the
other peers' clocks, ours is slow, and we have not caught up: our books lack orders that theirs
have. One link's clock can delay catching up, but only the median can make a peer fall behind.

After a sleep or pause (``Timers.has_stood_still``), all that this peer knows of its links is old,
and so are the frames that wait in its sockets. So it *refreshes*: it asks each link anew, behind a
ping. A link preserves order, so the pong separates the old frames from the fresh ones::

    sleep or pause --> Ping, Compare, GetHeads --> (old frames) Pong, Seals, AllHeads

A further pause does not undo a refresh. That one finishes, its result holds as of its pings
(``freshness.py``), and the next one begins.

A Byzantine peer must not be able to block catching up. A link has five seconds plus two round trips
to deliver its backlog, and each byte delivered extends that. A link that times out is ignored, but
only if another link's backlog is empty, and never while a certified checkpoint is being fetched. A
hold ends with the same deadline, even on the only link. A peer cannot gain more time by linking
again: one that keeps leaving backlogs or holds behind gets none. Nor does it gain any from our
sleeps and pauses.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple, TypeAlias

from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.events import CaughtUp, FellBehind
from gossipbook.gossip.freshness import Freshness
from gossipbook.gossip.overlay.flow_control import round_trip_us, slowest_round_trip_us, timeout_us
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.status_flags import MAX_FETCH_DISTANCE
from gossipbook.gossip.signing.own_log import OwnLog
from gossipbook.identity import PeerId
from gossipbook.log.clock import Instant
from gossipbook.log.ids import LogId
from gossipbook.util.limits import drop_oldest

MAX_LAG_US = 1_000_000
"""The tolerance for a slow local clock. A slow clock makes us hold back entries as future-dated. If
the clock is slow by less than this, those entries do not prevent catching up.
"""

MAX_DEFAULTS = 2
DEFAULTS_EXPIRE_US = 600_000_000
"""A link *defaults* if it closes without having delivered its backlog, or during a catch-up that it
has held. After ``MAX_DEFAULTS`` of a peer's links have, its new links count as timed out until they
deliver, or for this long.

The loser of a simultaneous dial does not default. A liar gains one link per default by that, since
the winner has to close before there can be another loser.
"""

MAX_DEFAULTERS = 1_024

LACKS_OWN_LOG = "another peer holds more of our own log than we do"


class Obstacle(NamedTuple):
    """A condition under which a peer does not catch up."""

    applies: Callable[[], bool]
    reason: str | None = None
    """If there is one, the condition also makes a caught-up peer fall behind."""


NewFreshness: TypeAlias = Callable[[Context, Peering, bool], Freshness]
"""A constructor like that of ``Freshness``."""


class LinkPhase(Enum):
    """A row of the table above."""

    AWAITING_PING = auto()
    AWAITING_PONG = auto()
    AWAITING_FRONTIER = auto()
    DELIVERING = auto()
    DELIVERED = auto()


_OUTDATED = (LinkPhase.AWAITING_PING, LinkPhase.AWAITING_PONG)  # its frames may predate the refresh
_FILLED = (LinkPhase.DELIVERING, LinkPhase.DELIVERED)


class Hold(Enum):
    """Whether we wait for a link because it is catching up itself."""

    UNUSED = auto()
    ACTIVE = auto()
    OVER = auto()
    """It has ended, and the link gets another only once both ends have caught up."""


@dataclass(slots=True, eq=False, repr=False)
class _Deadline:
    """A link's time for delivering its backlog. One that is not met outlasts a refresh."""

    until_us: int
    has_timed_out: bool
    is_renewable: bool = True
    """Whether the deadline starts anew when the frontier arrives, which it does only once."""
    is_excused: bool = False
    """Whether the link may close without a default, because it has probably timed us out: it owed
    nothing when this peer slept or paused, and has not answered since.
    """


@dataclass(slots=True, eq=False, repr=False)
class _Backlog:
    """The entries and seals that we lack and that a linked peer has announced."""

    phase: LinkPhase
    deadline: _Deadline
    retry_from_us: int
    """When the pause began after which a ping or a request for the frontier is repeated."""
    lengths: dict[LogId, int] = field(default_factory=dict)
    """The target length of each incomplete log."""
    seal_number: int = 0
    """The link's ``seal_number`` at the latest refill, which is the latest seal that we await."""
    refilled_us: int = 0
    """When the peer's latest announcements were last added to this backlog."""
    requested_us: int = 0
    """In a refresh, when the link was asked for its seals and its frontier."""
    fresh_us: int = 0
    """In a refresh, the time of the first ping that the link has answered."""
    hold: Hold = Hold.UNUSED
    fetch_distance: int = 0
    """What the link has announced in its hold, until it has delivered."""
    has_more: bool = False
    """Whether the awaited frontier continues a download, after a page or a state sync."""
    covered_refills: int = -1
    """The number of refills when the link had last reported all that the other backlogs hold."""


class CatchUp(Component):
    """Tracks what each linked peer holds that we lack, and decides when this peer has caught up."""

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        own: OwnLog,
        *,
        new_freshness: NewFreshness,
        obstacles: Iterable[Obstacle],
    ) -> None:
        super().__init__(context)
        self._apply_scheduler = gossip.apply_scheduler
        self._peering = peering = gossip.peering
        self._access = gossip.access
        self._dialling = gossip.dialling
        self._fetching = gossip.fetching
        self._anti_entropy = gossip.anti_entropy
        self._own = own
        self._obstacles = Obstacle(lambda: not own.guard.is_confirmed, LACKS_OWN_LOG), *obstacles
        """What this peer awaits besides its links' backlogs."""
        self._checked_us = 0
        self._refill_count = 0
        self._complete_us: int | None = None  # since when only the books are behind
        self._refresh_us: int | None = None  # when the running refresh began
        self._resumed_us = 0  # the end of the latest sleep or pause
        awaits_nobody = own.guard.is_confirmed and not peering.is_cut_off
        self.freshness = new_freshness(context, peering, awaits_nobody and self._has_own_log)
        self.answered_callbacks: list[Callable[[], None]] = []
        """Called when a refresh has finished that a sleep or pause had interrupted."""
        self._lacks_only_own_log = awaits_nobody and not self.freshness.is_caught_up
        self._defaults_us: dict[PeerId, list[int]] = {}  # the times of each peer's latest defaults
        self._backlogs = PerLink(lambda link: self._new_backlog(link, link.opened_us))
        self._outbox.add_timer("catch up", self._check_caught_up)
        self._outbox.standstill_callbacks.append(self._on_standstill)
        peering.pings.fetch_distances_for = self._fetch_distances_for
        peering.link_lost_callbacks += [self._note_default, self._note_lost_in_standstill]

    @property
    def _needs_link(self) -> bool:
        return self._peering.is_cut_off and not self.freshness.needs_no_link

    def _new_backlog(self, link: Link, since_us: int) -> _Backlog:
        defaults_us = self._defaults_us.get(link.peer_id, [])
        recent = [at_us for at_us in defaults_us if since_us < at_us + DEFAULTS_EXPIRE_US]
        until_us = since_us + self._config.patience_us
        # A prover's key is free, so it could escape its defaults with a new one.
        gets_no_time = len(recent) >= MAX_DEFAULTS or self._access.is_prover(link.peer_id)
        deadline = _Deadline(until_us, has_timed_out=gets_no_time)
        # Even a new link's handshake may be older than the refresh.
        phase = LinkPhase.AWAITING_FRONTIER if self._refresh_us is None else LinkPhase.AWAITING_PING
        return _Backlog(phase, deadline, retry_from_us=since_us)

    def _must_deliver(self, link: Link) -> bool:
        """Return whether this peer is catching up, or has caught up without the link's backlog."""
        return not self.freshness.is_caught_up or self._backlogs[link].deadline.has_timed_out

    def _has_delivered(self, link: Link) -> bool:
        """Return whether the link's backlog was empty at the latest ``_update_backlog``."""
        return self._backlogs[link].phase is LinkPhase.DELIVERED

    def _owes_backlog(self, link: Link) -> bool:
        return self._must_deliver(link) and not self._has_delivered(link)

    def _note_lost_in_standstill(self, link: Link) -> None:
        if self._refresh_us is not None and link.opened_us <= self._resumed_us:
            self.freshness.on_timed_out()

    def _note_default(self, link: Link) -> None:
        self._update_backlog(link)
        backlog = self._backlogs[link]
        is_excused = backlog.deadline.is_excused or link.has_lost_double_dial
        has_held = backlog.hold is not Hold.UNUSED and not self.freshness.is_caught_up
        if (self._owes_backlog(link) or has_held) and not is_excused:
            defaults_us = [*self._defaults_us.pop(link.peer_id, []), self._outbox.now_us]
            self._defaults_us[link.peer_id] = defaults_us[-MAX_DEFAULTS:]
            drop_oldest(self._defaults_us, MAX_DEFAULTERS)

    @property
    def _has_own_log(self) -> bool:
        """Whether our copy of our own log is complete: another peer has confirmed the log, and we
        expect no more of our own entries from other peers.
        """
        guard = self._own.guard
        return guard.is_confirmed and (guard.has_ended or not self._own.has_entries_to_reissue)

    def after_step(self) -> None:
        """Record what newly linked peers hold that we lack, or detect that this peer has fallen
        behind. Runs after each protocol step.
        """
        if self._peering.has_left:
            return
        was_caught_up = not self._access.is_catching_up
        if was_caught_up != self.freshness.is_caught_up:
            self._access.set_caught_up(self.freshness.is_caught_up)
        if not self.freshness.is_caught_up:
            for link in self._peering.links.values():
                if (phase := self._backlogs[link].phase) in _FILLED:
                    continue
                if phase in _OUTDATED:
                    self._follow_pings(link)
                elif link.has_sent_frontier:
                    self._on_frontier(link)
            if self._lacks_only_own_log and self._has_own_log:
                self._lacks_only_own_log = False
                self._outbox.after("catch up", 0)
            can_finish = self._peering.links or self.freshness.needs_no_link
            is_due = self._outbox.due_us("catch up") is None or self._has_replayed_in_steps
            if can_finish and is_due:
                self._outbox.after("catch up", 0)
        elif self._needs_link:
            self._fall_behind("no link is left")
        else:
            for applies, reason in self._obstacles:
                if reason is not None and applies():
                    self._fall_behind(reason)
                    return
            if self._outbox.now_us >= self._checked_us + self._config.missing_us:
                self._check_for_gaps()

    def _on_frontier(self, link: Link) -> None:
        self._complete_us = None  # the new backlog may arrive before the next check
        self._refill(link, link.logs)
        deadline = self._backlogs[link].deadline
        if deadline.is_renewable:
            deadline.until_us = self._outbox.now_us + self._config.patience_us
            deadline.is_renewable = False
        self._peering.pings.announce_fetching()
        if self._refresh_us is not None or self._backlogs[link].hold is Hold.OVER:
            self.schedule_check()

    def _check_caught_up(self) -> None:
        """Emit ``CaughtUp`` if we have received everything that the linked peers announced.
        Otherwise, request the frontier of each peer that has not reported it yet.

        Dials in progress get a grace period of a second, because the dialled peer may hold more
        entries than the linked peers.
        """
        if self.freshness.is_caught_up or self._needs_link:
            return
        now_us, links = self._outbox.now_us, list(self._peering.links.values())
        grace_us = max(self._config.confirm_grace_us, 2 * slowest_round_trip_us(links))
        grace_over_us = grace_us + min((link.opened_us for link in links), default=0)
        is_dialling = self._dialling.is_awaited and now_us < grace_over_us
        for link in links:
            self._follow_hold(link)
            self._update_backlog(link)
        pending = [link for link in links if not self._has_delivered(link)]
        for link in pending:
            if self._is_late(link):
                self._backlogs[link].deadline.has_timed_out = True
        self._peering.pings.announce_fetching()
        has_everything = not pending
        if pending and all(self._backlogs[link].deadline.has_timed_out for link in pending):
            self._drop_withdrawn_claims(pending)
            self._update_until_one_has_delivered(self._peering.member_links())
            has_everything = any(map(self._has_delivered, self._peering.member_links()))
        is_waiting = is_dialling or any(obstacle.applies() for obstacle in self._obstacles)
        is_clock_slow = self._holds_due(self._outbox.clock.skew_us)
        if has_everything and self._has_own_log and not (is_waiting or is_clock_slow):
            if pending:  # a link that has timed out must not hold up the replay either
                self._replica.deferrals.end_download()
            self._apply_scheduler.apply_pending()
            if self._complete_us is None:
                self._complete_us = now_us
            if self._has_applied(self._complete_us):
                self._finish()
                return
        else:
            self._complete_us = None
        for link in links:
            self._request_frontier_if_due(link)
        self._outbox.after("catch up", self._config.tell_retry_us)

    @property
    def _has_replayed_in_steps(self) -> bool:
        """Whether the last check waited only for a replay of packed history, which has ended."""
        since_us = self._complete_us
        return since_us is not None and self._replica.is_old and self._has_applied(since_us)

    def _has_applied(self, as_of_us: int) -> bool:
        """Return whether the replays deferred by this time have run, and no checkpoint is due."""
        replica = self._replica
        return not (replica.deferrals.has_any(as_of_us) or replica.sealed.checkpoint_is_due)

    def _finish(self) -> None:
        """Record that the links have delivered, or have timed out."""
        self._complete_us = None
        links = self._peering.links.values()
        interrupted = [link for link in links if self._is_interrupted(link)]
        for link in interrupted:
            self._update_backlog(link)
        if delivered := [link for link in interrupted if self._has_delivered(link)]:
            self.freshness.on_answered(min(self._backlogs[link].fresh_us for link in delivered))
            for callback in self.answered_callbacks:
                callback()
            self._begin_refresh()
            return
        self._refresh_us = None
        for link in links:
            backlog = self._backlogs[link]
            if backlog.phase in _OUTDATED:  # it has timed out, and stays ignored
                backlog.phase = LinkPhase.AWAITING_FRONTIER
        self.freshness.on_caught_up()
        self._outbox.emit(CaughtUp())

    def _request_frontier_if_due(self, link: Link) -> None:
        backlog, now_us = self._backlogs[link], self._outbox.now_us
        # Until the round trip is known, the pause doubles.
        pause_us = round_trip_us(link) or min(backlog.retry_from_us - link.opened_us, MAX_LAG_US)
        is_due = now_us >= backlog.retry_from_us + self._config.tell_retry_us + pause_us
        if backlog.phase in _OUTDATED:
            if is_due or not self._is_in_refresh(link.trips.sent_us):
                backlog.retry_from_us = now_us
                self._peering.pings.send(link)
        elif is_due and not link.has_sent_frontier:
            backlog.retry_from_us = now_us
            self._anti_entropy.request_frontier(link)
        elif backlog.hold is Hold.ACTIVE and now_us >= backlog.retry_from_us + MAX_LAG_US:
            # The exchange also tells the link if we hold what it awaits, which ends its hold.
            backlog.retry_from_us = now_us
            self._anti_entropy.request_frontier(link)

    def restart(self) -> None:
        """Discard the record of what we lack from each link, after a state sync: only the history
        after the checkpoint is still missing.
        """
        for link in self._peering.links.values():
            new = self._new_backlog(link, self._outbox.now_us)
            new.hold, new.has_more = self._backlogs[link].hold, True
            self._backlogs[link] = new

    def is_caught_up_at(self, now: Instant) -> bool:
        """Return whether this peer would be caught up at the start of a step at this time."""
        has_stood_still = self._peering.links and self._outbox.has_stood_still(now)
        return self.freshness.is_caught_up and not has_stood_still

    # ---------------------------------------------------------------- after a sleep or pause

    def _on_standstill(self, gap_us: int) -> None:
        """Begin a refresh, unless one is running. The links may be dead, and lose no time."""
        if self._peering.has_left or (self.freshness.is_caught_up and not self._peering.links):
            return
        self._resumed_us = self._outbox.now_us
        for link in self._peering.links.values():
            deadline = self._backlogs[link].deadline
            deadline.until_us += gap_us
            if not deadline.is_excused:
                self._update_backlog(link)
                deadline.is_excused = not self._owes_backlog(link)
        if self._refresh_us is None:
            self._begin_refresh()
        if self.freshness.is_caught_up:
            self._fall_behind("this peer has slept or was paused, or its clock has jumped")

    def _begin_refresh(self) -> None:
        """Discard what the links have reported. One that owes a backlog gets no new time."""
        self._refresh_us = now_us = self._outbox.now_us
        for link in self._peering.links.values():
            self._update_backlog(link)
            new = self._new_backlog(link, now_us)
            new.hold = self._backlogs[link].hold
            if self._owes_backlog(link):
                new.deadline = self._backlogs[link].deadline
            else:
                new.deadline.is_excused = True
            self._backlogs[link] = new
        self._outbox.reset("catch up", now_us + 1)  # the first time that is in the refresh

    def _is_in_refresh(self, time_us: int) -> bool:
        return self._refresh_us is not None and time_us > self._refresh_us

    def _is_interrupted(self, link: Link) -> bool:
        """Return whether this peer has slept or paused since it asked the link in a refresh."""
        return self._refresh_us is not None and self._backlogs[link].fresh_us <= self._resumed_us

    def _follow_pings(self, link: Link) -> None:
        """Ask an outdated link behind our first ping, and trust what follows the first pong. If
        that answers a later ping, the request may be lost too, and is repeated.
        """
        backlog, trips = self._backlogs[link], link.trips
        if self._is_in_refresh(trips.answered_sent_us):
            backlog.phase = LinkPhase.AWAITING_FRONTIER
            backlog.deadline.is_excused = False
            backlog.fresh_us = trips.answered_sent_us
            self._anti_entropy.forget_frontier(link)
            if backlog.requested_us < backlog.fresh_us:
                self._request_state(link)
        elif backlog.phase is LinkPhase.AWAITING_PING and self._is_in_refresh(trips.sent_us):
            backlog.phase = LinkPhase.AWAITING_PONG
            self._request_state(link)

    def _request_state(self, link: Link) -> None:
        backlog = self._backlogs[link]
        backlog.retry_from_us = backlog.requested_us = self._outbox.now_us
        self._anti_entropy.compare(link)  # which is answered with the seals that we lack
        self._anti_entropy.request_heads(link)

    # ---------------------------------------------------------------- links that are fetching

    def _follow_hold(self, link: Link) -> None:
        """Begin or end the link's hold, by its latest ping and its deadline."""
        backlog = self._backlogs[link]
        if backlog.hold is Hold.OVER:
            return
        if link.fetch_distance and self._is_late(link):
            backlog.hold, backlog.fetch_distance = Hold.OVER, 0
        elif link.fetch_distance:
            backlog.hold, backlog.fetch_distance = Hold.ACTIVE, link.fetch_distance
        elif backlog.hold is Hold.ACTIVE:
            backlog.hold = Hold.OVER
            if backlog.phase in _FILLED:  # it has not announced each entry that it has fetched
                backlog.phase = LinkPhase.AWAITING_FRONTIER
                backlog.retry_from_us = self._outbox.now_us
                self._anti_entropy.forget_frontier(link)
                if self._replica.has_witnesses:
                    self._anti_entropy.compare(link)  # which is answered with the missing seals
                self._anti_entropy.request_frontier(link)

    def _may_hold(self, link: Link) -> bool:
        backlog = self._backlogs[link]
        is_ignored = backlog.hold is Hold.OVER or backlog.deadline.has_timed_out
        return bool(link.fetch_distance) and not is_ignored

    def _fetch_distances_for(self, links: list[Link]) -> list[int]:
        """Return the distance to a fetching peer that we announce on each of these links, or 0."""
        if self.freshness.is_caught_up or not self._fetching.is_repairing:
            return [0] * len(links)
        if not (awaited := self._awaited_links()):
            return [0] * len(links)
        return [self._fetch_distance_for(link, awaited) for link in links]

    def _awaited_links(self) -> list[Link]:
        awaited, sealed_number = [], self._replica.sealed.number
        for link in self._peering.links.values():
            backlog = self._backlogs[link]
            has_news = backlog.has_more or backlog.lengths or backlog.fetch_distance
            has_seals = backlog.seal_number > sealed_number
            if (has_news or has_seals) and not backlog.deadline.has_timed_out:
                awaited.append(link)
        return awaited

    def _fetch_distance_for(self, link: Link, awaited: list[Link]) -> int:
        others = [other for other in awaited if other is not link]
        if self._awaits_more_than(link, others):
            return 1
        if self._backlogs[link].lengths:  # the others may be fetching from this link too
            return 0
        distances = [self._backlogs[other].fetch_distance for other in others]
        return min((hops + 1 for hops in distances if 0 < hops < MAX_FETCH_DISTANCE), default=0)

    def _awaits_more_than(self, link: Link, others: list[Link]) -> bool:
        """Return whether the backlogs of ``others`` hold anything that a link has not reported."""
        seal_number = max(link.seal_number, self._replica.sealed.number)
        for other in others:
            backlog = self._backlogs[other]
            if backlog.has_more or min(backlog.seal_number, other.seal_number) > seal_number:
                return True
        if self._backlogs[link].covered_refills == self._refill_count:
            return False  # a visit to every log after each response would take quadratic time
        for other in others:
            for author, length in reversed(self._backlogs[other].lengths.items()):
                if link.reported_length(author) < length and self._lacks(author, length):
                    return True
        self._backlogs[link].covered_refills = self._refill_count
        return False

    # ---------------------------------------------------------------- backlogs

    def _check_for_gaps(self) -> None:
        """Emit ``FellBehind`` if entries have been missing since the last check, if all links are
        catching up, or if our slow clock is delaying entries.
        """
        self._checked_us = self._outbox.now_us
        incomplete = self._fetching.incomplete_authors
        is_behind = False
        links = self._peering.links.values()
        for link in links:
            backlog = self._backlogs[link]
            if not link.fetch_distance:
                backlog.hold = Hold.UNUSED
            if not backlog.deadline.has_timed_out and self._is_old(link, round_trip_us(link)):
                if backlog.lengths:
                    self._drop_complete_logs(backlog)
                if backlog.lengths:  # left over from the previous check
                    is_behind = True
                self._refill(link, incomplete)
        if is_behind:
            self._fall_behind("entries that other peers hold have been missing for a second")
        elif links and all(map(self._may_hold, links)):
            self._fall_behind("the linked peers are still fetching entries themselves")
        elif self._holds_due(self._outbox.clock.median_us):
            self._fall_behind("this machine's clock is slow, so orders of others are held back")

    def _holds_due(self, ahead_us: int) -> bool:
        """Return whether an entry that we hold back as future-dated would already be due on a clock
        that is ``ahead_us`` ahead of ours.
        """
        due_ms, clock = self._replica.delivery.next_release_ms, self._outbox.clock
        if due_ms is None or ahead_us <= clock.correction_us + MAX_LAG_US:
            return False
        return due_ms <= self._outbox.local_ms + (ahead_us - clock.correction_us) // 1_000

    def schedule_check(self) -> None:
        """Schedule a check after news that may complete the catch-up, such as entries or seals."""
        if not self.freshness.is_caught_up:
            self._outbox.after("catch up", self._config.coalesce_us)

    def on_new_data(self, link: Link, size_bytes: int) -> None:
        """Extend the link's catch-up deadline, because the link has delivered ``size_bytes`` of new
        data. If we needed that data to catch up, extend the deadlines of all links, since all links
        may be competing for our bandwidth.
        """
        backlog = self._backlogs[link]
        now_us, config = self._outbox.now_us, self._config
        if self.freshness.is_caught_up:
            return
        if backlog.deadline.has_timed_out:  # the link is slow, but working
            backlog.deadline.has_timed_out = False
            # ``timeout_us`` adds the round trips again.
            backlog.deadline.until_us = now_us - 2 * round_trip_us(link)
        earned_us = size_bytes * config.patience_us_per_byte
        limit_us = now_us + config.patience_us
        reduces_backlog = bool(backlog.lengths) or backlog.seal_number > self._replica.sealed.number
        extended = self._peering.links.values() if reduces_backlog else (link,)
        for other in extended:
            deadline = self._backlogs[other].deadline
            deadline.until_us = min(deadline.until_us + earned_us, limit_us)

    def _fall_behind(self, reason: str) -> None:
        self.freshness.on_fell_behind()
        for link in self._peering.links.values():
            self._backlogs[link].deadline.until_us = self._outbox.now_us + self._config.patience_us
        self._outbox.emit(FellBehind(reason))

    def _update_backlog(self, link: Link) -> None:
        """Drop what has arrived from a backlog that the link must deliver, and set its phase. It
        has delivered if everything that it had announced until a moment ago has arrived.
        """
        backlog = self._backlogs[link]
        if not (link.has_sent_frontier and backlog.phase in _FILLED and self._must_deliver(link)):
            return
        if backlog.seal_number < 0:  # the link's first ``Compare`` was lost
            backlog.seal_number = link.seal_number
        self._drop_until_incomplete(backlog)
        if not backlog.lengths and self._fetching.has_ignored_claims(link):
            if self._fetching.has_room_for_claims(link):
                self._await_next_page(link)
                return
            self._refill(link, link.logs)  # with the logs that take up the room
        if self._is_drained(link):
            trip_us = min(link.clock.round_trip_us, round_trip_us(link))  # without queueing delay
            if self._is_old(link, trip_us) and not self._is_interrupted(link):
                self._refill(link, link.logs)
        if self._is_drained(link) and backlog.hold is not Hold.ACTIVE:
            backlog.phase, backlog.fetch_distance = LinkPhase.DELIVERED, 0
        else:
            backlog.phase = LinkPhase.DELIVERING

    def _await_next_page(self, link: Link) -> None:
        self._anti_entropy.turn_page(link)
        backlog = self._backlogs[link]
        backlog.phase = LinkPhase.AWAITING_FRONTIER
        backlog.has_more = True
        backlog.retry_from_us = link.opened_us  # the request is no retry, and needs no pause

    def _is_drained(self, link: Link) -> bool:
        backlog = self._backlogs[link]
        if backlog.lengths:
            return False
        return min(backlog.seal_number, link.seal_number) <= self._replica.sealed.number

    def _is_old(self, link: Link, trip_us: int) -> bool:
        """Return whether the entries that we await from this link have had enough time to arrive.
        The time counts from the last update of the link's backlog (its announced entries that we
        lack).
        """
        age_us = self._outbox.now_us - self._backlogs[link].refilled_us
        return age_us >= max(self._config.missing_us, 4 * trip_us)

    def _is_late(self, link: Link) -> bool:
        deadline = self._backlogs[link].deadline
        return deadline.has_timed_out or self._outbox.now_us > timeout_us(link, deadline.until_us)

    def _drop_withdrawn_claims(self, links: list[Link]) -> None:
        """Stop waiting for entries that the links no longer claim. Even an honest peer drops the
        branch of a forked log that a seal has ruled out, so nobody may be left to deliver them.
        """
        for link in links:
            lengths = self._backlogs[link].lengths
            for author in list(lengths):
                if not self._fetching.claims_more(link, author):
                    del lengths[author]

    def _update_until_one_has_delivered(self, links: Iterable[Link]) -> None:
        for link in links:
            self._update_backlog(link)
            if self._has_delivered(link):
                break  # one member is enough to catch up

    def _refill(self, link: Link, authors: Iterable[LogId]) -> None:
        backlog = self._backlogs[link]
        self._refill_count += 1
        backlog.refilled_us = self._outbox.now_us
        backlog.has_more = False
        backlog.seal_number = link.seal_number
        backlog.phase = LinkPhase.DELIVERING
        for author in authors:
            length = link.reported_length(author)
            if self._lacks(author, length):
                backlog.lengths.setdefault(author, length)

    def _drop_complete_logs(self, backlog: _Backlog) -> None:
        awaited = backlog.lengths.items()
        backlog.lengths = {
            author: length for author, length in awaited if self._lacks(author, length)
        }

    def _drop_until_incomplete(self, backlog: _Backlog) -> None:
        """Drop just enough complete logs to show whether the backlog is empty. This follows each
        response, so a visit to every log would take quadratic time.
        """
        while backlog.lengths and not self._lacks(*next(reversed(backlog.lengths.items()))):
            backlog.lengths.popitem()

    def _lacks(self, author: LogId, length: int) -> bool:
        """Return whether any valid entry of ``author`` below ``length`` is missing."""
        ours = self._replica.head(author)
        if self._replica.has_ended(author) or not self._replica.has_room_for(author):
            return False
        if ours.forked_at is not None:
            length = min(length, ours.forked_at)
        return ours.length < length
