"""Presence: the autopilot's failure detector, which turns a peer's links into the policy's view.

A link says little about whether a peer can be relied on. A witness without one may only be
restarting, a new one may break again at once, and a dead one can look alive for seconds.

For example, Bob's Wi-Fi fails every two minutes. If he were promoted whenever he is linked, the
witnesses would change all day, and each of his failures would put the quorum at risk.

So the policy acts only on what has lasted, or has just been checked:

- A witness that is neither a linked volunteer nor stopping is at first only *silent*. It counts as
  *absent* after ``GRACE_US``. That time runs only while a majority is present, because otherwise it
  may be this peer that is cut off.
- A standby is *proven* once it has been a linked volunteer for its probation. The probation grows
  as it keeps losing its seat unwillingly, as in BGP's route flap damping. So Bob soon stays out.
- A liveness *probe* precedes each approval that changes the witnesses. This peer pings those of the
  future witnesses to which it is linked. It signs only when each has been heard since then, or its
  link has become stale, and the policy still wants the change.

Nothing here is stored. After a restart every wait begins anew, which only delays a change.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import NamedTuple

from gossipbook.finality.autopilot.policy import GRACE_US, LAST_TURN, MAX_SEATS, Seat, View
from gossipbook.finality.autopilot.ranking import MAX_REMEMBERED_KEYS, Ranking
from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import PeerId
from gossipbook.replica.member_changes import Demote
from gossipbook.util.limits import drop_oldest

PROBATIONS_US = (5_000_000, 5_000_000, 20_000_000, 30_000_000, 180_000_000, 600_000_000)
"""A standby's probation, by the number of seats that it has lost. A laptop's lid can close three
times in an hour, so only more than that keeps it out for minutes.
"""

FORGIVEN_US = 3_600_000_000
"""The time after a key's latest lost seat at which all of them are forgotten."""

TURN_US = 1_000_000
"""The time that each witness leaves to the one before it. A proposal is usually sealed by then."""


class _LostSeats(NamedTuple):
    total: int
    latest_us: int


class Presence(FinalityComponent):
    """Tracks since when each linked peer has volunteered, and each witness has been silent."""

    def __init__(self, context: Context, *, peering: Peering, ranking: Ranking) -> None:
        super().__init__(context)
        self._peering = peering
        self._ranking = ranking
        self._volunteers_us: dict[PeerId, int] = {}
        self._past_volunteers_us: dict[PeerId, int] = {}  # the present ones too
        self._silent_us: dict[PeerId, int] = {}
        self._lost_seats: dict[PeerId, _LostSeats] = {}
        self._seats: dict[PeerId, Seat] = {}  # of the latest view
        self._situation: object = None
        self._situation_us = 0
        self._probe_us: int | None = None
        self._awaited: list[Link] = []  # in the probe
        self._looked_for: set[PeerId] = set()  # the peers known when we last shared the seats

    def follow_links(self) -> bool:
        """Record which links lead to volunteers, and return whether that has changed."""
        before, now_us = self._volunteers_us, self._outbox.now_us

        def volunteers(
            link: Link,
        ) -> bool:  # a link that has replaced another has no flags at first
            return link.has(StatusFlag.VOLUNTEER) if link.has_pinged else link.peer_id in before

        self._volunteers_us = {
            key: before.get(key, now_us)
            for key, link in self._peering.by_peer.items()
            if volunteers(link) and not link.is_stale
        }
        self._past_volunteers_us |= self._volunteers_us
        drop_oldest(self._past_volunteers_us, MAX_REMEMBERED_KEYS)
        return self._volunteers_us != before

    @property
    def volunteers(self) -> Collection[PeerId]:
        return self._volunteers_us.keys()

    @property
    def expects_volunteer(self) -> bool:
        """Whether a linked peer has volunteered, although it may be busy or catching up now."""
        links = self._peering.member_links()
        return any(link.peer_id in self._past_volunteers_us for link in links)

    def suspend(self) -> None:
        """Count nobody's absence, because this peer is in no position to judge it."""
        self._silent_us, self._seats, self._situation = {}, {}, None
        self._probe_us, self._awaited = None, []

    def observe(self, own_seat: Seat) -> View:
        """Advance the waits, and return this witness's view."""
        membership, now_us = self._replica.sealed.membership, self._outbox.now_us
        self._count_lost_seats()
        founders = self._replica.genesis.witnesses
        ordered = sorted(membership.witnesses, key=lambda key: (key not in founders, key))
        self._seats = {key: self._seat_of(key) for key in ordered} | {self._own_id: own_seat}
        standbys = self._standbys()
        proven = tuple(key for key in standbys if now_us >= self._proven_us(key))
        if len(ordered) > 1:
            self._looked_for = self._known_peers()
        missed = self._missed_peers()
        ranking = self._ranking.ordered([*ordered, *proven])
        view = View(
            own_id=self._own_id,
            membership=membership,
            seats=self._seats,
            standbys=standbys,
            proven=proven,
            ranking=ranking,
            dialable=tuple(filter(self._ranking.is_dialable, proven)),
            longer_seated_count=self._ranking.longer_seated_count,
            may_yield=now_us >= self._ranking.next_yield_us(ranking[0]),
            may_miss_standbys=bool(missed),
        )
        # Without a majority, it may be this peer that is cut off.
        missing = view.seated(Seat.SILENT, Seat.ABSENT) if view.margin >= 0 else []
        self._silent_us = {key: self._silent_us.get(key, now_us) for key in missing}
        situation = self._seats, missed, min(len(proven), 2)  # no step needs more standbys
        if situation != self._situation:
            self._situation, self._situation_us = situation, now_us
        return replace(view, turn=(now_us - self._situation_us) // TURN_US)

    def next_change_us(self, view: View) -> int | None:
        """Return when time alone next changes the latest view in a way that matters, if ever."""
        times_us = [since_us + GRACE_US for since_us in self._silent_us.values()]
        if len(view.seats) < MAX_SEATS:
            times_us += map(self._proven_us, view.standbys)
        if len(view.seats) == 1:
            times_us.append(self._ranking.next_yield_us(view.ranking[0]))
        if len(view.seats) != MAX_SEATS and view.turn < LAST_TURN:
            times_us.append(self._situation_us + (view.turn + 1) * TURN_US)
        return min((at_us for at_us in times_us if at_us > self._outbox.now_us), default=None)

    def _seat_of(self, witness: PeerId) -> Seat:
        if witness in self._volunteers_us:
            return Seat.STAYS
        link = self._peering.by_peer.get(witness)
        if link is not None and not link.is_stale and self._has_resigned(witness):
            return Seat.STOPS
        return Seat.ABSENT if self._silence_us(witness) >= GRACE_US else Seat.SILENT

    def _has_resigned(self, witness: PeerId) -> bool:
        proposals = self._replica.sealed.membership.proposals
        return any(change == Demote(witness) and witness in keys for change, keys, _ in proposals)

    def _silence_us(self, witness: PeerId) -> int:
        return self._outbox.now_us - self._silent_us.get(witness, self._outbox.now_us)

    def _standbys(self) -> tuple[PeerId, ...]:
        """Return the standbys: the best first."""
        replica = self._replica
        keys = [
            key
            for key in self._volunteers_us
            if key not in self._seats and replica.may_write(key) and not replica.is_closed(key)
            if not replica.awaits_next_log(key)  # as a witness, its fork would close the key
        ]
        return self._ranking.ordered(keys)

    def _missed_peers(self) -> set[PeerId]:
        """Return the peers that may be volunteers unable to dial us. Each counts only until we have
        shared the seats with a witness that could have promoted it, so that they do not oscillate.
        """
        if not self._sole_witness.is_this_peer or self._ranking.is_dialable(self._own_id):
            return set()
        return self._known_peers().difference(self._looked_for, self._peering.by_peer)

    def _known_peers(self) -> set[PeerId]:
        members = self._replica.sealed.members
        return set(members or self._peering.address_book.addresses_by_peer) - {self._own_id}

    # ---------------------------------------------------------------- the liveness probe

    @property
    def is_probe_answered(self) -> bool:
        """Whether a probe is running, and awaits nobody any more."""
        return bool(self._awaited) and not any(map(self._is_awaited, self._awaited))

    def probe(self, keys: Iterable[PeerId]) -> bool:
        """Begin or continue a probe of the linked ones among these peers. End it and return
        True once each has been heard, or its link has become stale.
        """
        if self._probe_us is None:
            self._probe_us = self._outbox.now_us
        began_us, by_peer = self._probe_us, self._peering.by_peer
        links = [by_peer[key] for key in keys if key in by_peer]
        self._awaited = list(filter(self._is_awaited, links))
        for link in self._awaited:
            if link.trips.sent_us < began_us:
                self._peering.pings.send(link)
        if not self._awaited:
            self._probe_us = None
        return not self._awaited

    def _is_awaited(self, link: Link) -> bool:
        assert self._probe_us is not None, "a probe is running"
        return link.heard_us < self._probe_us and not link.is_stale

    # ---------------------------------------------------------------- flap damping

    def _count_lost_seats(self) -> None:
        """Count each demotion since the latest view, unless its witness stopped or was surplus.
        The coordinator may have missed that witness sooner than we did, or may alone have done so.
        """
        witnesses, now_us = self._replica.sealed.membership.witnesses, self._outbox.now_us
        had_surplus = len(self._seats) % 2 == 0
        for key, seat in self._seats.items():
            was_missed = self._silence_us(key) >= GRACE_US // 2
            if key not in witnesses and (was_missed or (seat is Seat.STAYS and not had_surplus)):
                self._lost_seats[key] = _LostSeats(self._lost_by(key).total + 1, now_us)
        drop_oldest(self._lost_seats, MAX_REMEMBERED_KEYS)

    def _lost_by(self, key: PeerId) -> _LostSeats:
        lost = self._lost_seats.get(key)
        if lost is None or self._outbox.now_us >= lost.latest_us + FORGIVEN_US:
            return _LostSeats(total=0, latest_us=0)
        return lost

    def _proven_us(self, standby: PeerId) -> int:
        total, latest_us = self._lost_by(standby)
        probation_us = PROBATIONS_US[min(total, len(PROBATIONS_US) - 1)]
        return max(self._volunteers_us[standby], latest_us) + probation_us
