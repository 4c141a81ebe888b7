"""The ranking: which volunteers should get a seat, and which should keep one.

As the members leave in the evening, the seats shrink to one. If that seat goes to a laptop, closing
its lid stops the market, although a server is running. If it goes to a peer behind NAT, the other
volunteers cannot reach it. Nobody declares which machine stays on, so each peer has to judge by
what it has seen.

For example, Ann founds a market on her laptop, and Bob and a server join. She ranks first until she
closes her lid for lunch, and is demoted. From then on the server has been there for longer, and
ranks above her.

Peers are compared by these criteria, in this order:

1. A witness of the genesis that has never been demoted comes first, even if it has crashed or
   slept. Its program may rely on the seat, for example to change the witnesses by hand.
2. A peer that can be dialled comes before one that cannot.
3. Among equals, the peer with the longer *tenure* comes first. That is its uptime, as far as this
   peer has observed it.

A tenure ends with a restart, or with a sleep or a lost link that outlasts ``GRACE_US``. When two
seats shrink to one, the remaining witness counts as having the longer tenure, so that the seat does
not move back and forth.

Nothing here is stored or sent, so peers can disagree: after a partition, each side holds that the
other was away. But a witness that is away loses its seat. The witness that has been seated for the
longest has therefore seen the most, and the policy lets it choose first whom to demote.

Two peers may even each rank the other first. So a sole witness backs off exponentially before it
yields to the same peer again, for as long as that peer's tenure lasts.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from gossipbook.finality.autopilot.policy import GRACE_US
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.past_witnesses import PastWitnesses
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import PUBLIC, Dial, LinkUp
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import PeerId
from gossipbook.util.limits import drop_oldest

STARTING_US = 2_000_000
"""A member that links this soon after our start was running before it."""

WAKING_US = 20_000_000
"""The same after a sleep, when the Wi-Fi has to return, and the old links have to time out."""

FIRST_BACKOFF_US = 60_000_000
"""The least time between two yields to one peer. It doubles, and so allows 20 yields in a year."""

MAX_REMEMBERED_KEYS = 1_024


@dataclass(slots=True, kw_only=True)
class _Tenure:
    """One unbroken stay of a peer."""

    since_us: int
    process: bytes = b""
    unlinked_us: int | None = None
    dialled_from: set[str] = field(default_factory=set)
    """The scopes in which a dial to the peer has succeeded. It may return at another place."""
    is_dialled_back: bool = False
    yield_count: int = 0
    """How often we have yielded the sole seat to the peer."""
    next_yield_us: int = 0


class Ranking(FinalityComponent):
    """Tracks the tenures of this peer and the linked ones, and orders them."""

    def __init__(self, context: Context, *, peering: Peering, past: PastWitnesses) -> None:
        super().__init__(context)
        self._peering = peering
        self._past = past
        self._own = _Tenure(since_us=0)
        self._woke_us = 0
        self._scopes_before_sleep: set[str] = set()
        self._linked_through_sleep: set[PeerId] = set()
        self._tenures: dict[PeerId, _Tenure] = {}
        self._membership = self._replica.sealed.membership
        self._seated = list(self._membership.witnesses)  # in the order of their promotions
        self._founders = past.never_demoted()
        peering.link_lost_callbacks.append(self._on_link_lost)
        self._outbox.standstill_callbacks.append(self._on_standstill)

    def ordered(self, keys: Iterable[PeerId]) -> tuple[PeerId, ...]:
        """Return these peers, the best first."""

        def rank(key: PeerId) -> tuple[bool, bool, int, PeerId]:
            since_us = self._tenure_of(key).since_us
            return key not in self._founders, not self.is_dialable(key), since_us, key

        return tuple(sorted(keys, key=rank))

    def is_dialable(self, key: PeerId) -> bool:
        """Return whether a dial to a peer, which may be this one, has succeeded in its tenure. In
        a market that spans the internet, a dial within a private network proves nothing.
        """
        scopes = self._own_scopes() if key == self._own_id else self._tenure_of(key).dialled_from
        if not scopes or PUBLIC in scopes:
            return bool(scopes)
        links = self._peering.member_links()
        return not any(link.scope == PUBLIC and link.via is None for link in links)

    def next_yield_us(self, key: PeerId) -> int:
        """Return from when this peer may yield the sole seat to one that outranks it."""
        return self._tenure_of(key).next_yield_us

    @property
    def longer_seated_count(self) -> int:
        """How many witnesses have had their seats for longer than this one."""
        return self._seated.index(self._own_id)

    def _tenure_of(self, key: PeerId) -> _Tenure:
        if key == self._own_id:
            return self._own
        return self._tenures.get(key) or _Tenure(since_us=self._outbox.now_us)

    # ---------------------------------------------------------------- this peer

    def start(self) -> None:
        """Begin this process's tenure."""
        self._own = _Tenure(since_us=self._outbox.now_us + STARTING_US)

    def _on_standstill(self, paused_us: int) -> None:
        if paused_us + self._outbox.clock.jump_us > GRACE_US:
            self._woke_us = self._outbox.now_us
            self._scopes_before_sleep = self._own_scopes()
            self._linked_through_sleep = {
                key for key, link in self._peering.by_peer.items() if link.has(StatusFlag.VOLUNTEER)
            }
            self._own = _Tenure(since_us=self._outbox.now_us + WAKING_US)

    def _own_scopes(self) -> set[str]:
        """Return the scopes in which this peer can be dialled. It may wake at another place, so
        earlier dials count only if a link to a volunteer outlasts the sleep. That volunteer counts
        them too, so the two agree, even if they have moved together and are both wrong.
        """
        if not self._linked_through_sleep:
            return self._own.dialled_from
        return self._own.dialled_from | self._scopes_before_sleep

    # ---------------------------------------------------------------- links

    def on_link_up(self, up: LinkUp) -> None:
        """Learn from a connection, even if it has lost against a simultaneous one."""
        if up.peer_id not in self._peering.by_peer:
            return
        tenure = self._tenures[up.peer_id] = self._continued_tenure(up)
        drop_oldest(self._tenures, MAX_REMEMBERED_KEYS)
        if up.dialled:
            tenure.dialled_from.add(up.scope)
        elif up.via is None:
            self._own.dialled_from.add(up.scope)

    def _continued_tenure(self, up: LinkUp) -> _Tenure:
        now_us = self._outbox.now_us
        if (tenure := self._tenures.pop(up.peer_id, None)) is not None:
            was_away = tenure.unlinked_us is not None and now_us > tenure.unlinked_us + GRACE_US
            if tenure.process == up.process and not was_away:
                tenure.unlinked_us = None
                return tenure
        return _Tenure(since_us=now_us, process=up.process)

    def dial_back(self, volunteers: Collection[PeerId]) -> None:
        """Find out, for both ends, whether the volunteers that have dialled us can be dialled. A
        server that always dials first would otherwise look like a laptop behind a router.

        The new connection may replace the link. So each is tried once in its tenure, and only if it
        could outrank us, or if we are a witness that has to choose among a few.
        """
        has_choice = (
            self._own_id in self._seated and 3 <= len(volunteers) <= self._config.link_target
        )
        for key in volunteers:
            tenure = self._tenure_of(key)
            if tenure.dialled_from or tenure.is_dialled_back:
                continue
            is_senior = tenure.since_us < self._own.since_us or key == self._sole_witness.key
            address = self._peering.address_book.address_of(key)
            if address is not None and (is_senior or has_choice):
                tenure.is_dialled_back = True
                self._outbox.put(Dial(address, key))

    def _on_link_lost(self, link: Link) -> None:
        if link.trips.answered_sent_us < self._woke_us:
            self._linked_through_sleep.discard(link.peer_id)
        if link.peer_id not in self._peering.by_peer:
            lost_us = link.heard_us if link.is_stale else self._outbox.now_us
            self._tenure_of(link.peer_id).unlinked_us = lost_us

    # ---------------------------------------------------------------- seats

    def follow_membership(self) -> None:
        """Follow a change of the witnesses or members, and what it shows about the tenures."""
        before, after = self._membership, self._replica.sealed.membership
        if after is before:
            return
        self._membership = after
        self._seated = [key for key in self._seated if key in after.witnesses]
        self._seated += [key for key in after.witnesses if key not in self._seated]
        if after.witnesses != before.witnesses:
            self._founders &= self._past.never_demoted()
        if self._own_id not in before.witnesses:
            return  # these changes may be old ones, with which we are catching up
        now_us = self._outbox.now_us
        if self._own_id not in after.witnesses and all(map(self._seems_away, after.witnesses)):
            self._own.since_us = now_us + WAKING_US  # it was this peer that was away
        elif after.members != before.members:  # a guest was not here before us
            self._own.since_us = min(self._own.since_us, now_us - 1)
        if len(before.witnesses) == 1 and after.witnesses != before.witnesses:
            self._count_yield(to=self.ordered(after.witnesses)[0])
        if len(before.witnesses) == 2 and len(after.witnesses) == 1:
            earliest_us = min(self._tenure_of(key).since_us for key in before.witnesses)
            self._tenure_of(after.witnesses[0]).since_us = earliest_us - 1

    def _count_yield(self, *, to: PeerId) -> None:
        if to != self._own_id:
            tenure = self._tenure_of(to)
            tenure.next_yield_us = self._outbox.now_us + FIRST_BACKOFF_US * 2**tenure.yield_count
            tenure.yield_count += 1

    def _seems_away(self, key: PeerId) -> bool:
        """Return whether a peer has no link to us, or has just returned from an absence."""
        tenure = self._tenure_of(key)
        return tenure.unlinked_us is not None or tenure.since_us > self._outbox.now_us - GRACE_US
