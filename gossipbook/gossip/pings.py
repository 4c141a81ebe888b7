"""Pings: announce this peer's flags, measure each link, and detect the links that are dead.

A round of pings runs about once a second, and skips the links that rest (``idling.py``). A ping
carries the sender's flags (``capabilities.py``) and its witness mesh (``mesh.py``). Its pong gives
one sample of the link's round trip and clock offset (``clock_sync.py``). Every frame feeds the
link's failure detector. ``Peering`` acts on the results: only it closes links.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from gossipbook.framework.component import Component, Context
from gossipbook.framework.interface import LinkId
from gossipbook.gossip.access import Access
from gossipbook.gossip.capabilities import ALWAYS_SENT, Capability, flags_in, mesh_in, ping_token
from gossipbook.gossip.clock_sync import ClockSync
from gossipbook.gossip.flow_control import round_trip_us
from gossipbook.gossip.idling import Idling
from gossipbook.gossip.link import FailureDetector, Link
from gossipbook.gossip.mesh import NO_MESH, mesh_digest
from gossipbook.identity import PeerId
from gossipbook.randomness import jittered

MAX_SILENCE_GRACE_US = 20_000_000
"""The maximum grace period before a silent link is closed. The grace period is two round trips,
which allows for a TCP retransmission.
"""

_CORRECTED_BIT = ping_token(Capability.CORRECTED_CLOCK, 0)


class Ping(NamedTuple):
    """Requests a ``Pong``. The ``token`` field identifies the ping, and also carries the sender's
    capability flags.
    """

    token: int
    wall_us: int


class Pong(NamedTuple):
    """Answers a ping."""

    token: int
    wall_us: int


class Pings(Component):
    """Sends and answers pings, and runs the failure detectors."""

    def __init__(
        self,
        context: Context,
        *,
        access: Access,
        idling: Idling,
        clock_sync: ClockSync,
        links: Mapping[LinkId, Link],
        by_peer: Mapping[PeerId, Link],
        before_round: Callable[[], None],
        on_silence: Callable[[Link], None],
    ) -> None:
        super().__init__(context)
        self._access = access
        self._idling = idling
        self._clock_sync = clock_sync
        self._links = links
        self._by_peer = by_peer
        self._before_round = before_round
        self._on_silence = on_silence
        self.ping_callbacks: list[Callable[[Link], None]] = []
        """Called for each link about once a second, even at rest, for retries of requests."""
        self.round_callbacks: list[Callable[[], None]] = []
        """Called once after each round of pings."""
        self._capabilities: Capability = ALWAYS_SENT
        self._mesh = NO_MESH  # as announced in our latest pings
        self._outbox.add_timer("ping", self.ping)
        self._outbox.add_timer("suspect", self.suspect)

    def is_in_mesh(self, link: Link) -> bool:
        """Return whether both ends of a link are witnesses that are linked to the same other
        witnesses.
        """
        return self._mesh != NO_MESH and link.mesh == self._mesh

    def ping(self) -> None:
        """Run one round: ping each link that is due, and call the callbacks."""
        next_us = self._outbox.now_us + jittered(self._config.ping_us, self._random)
        self._clock_sync.before_pings()
        self._before_round()
        self._mesh = self._current_mesh()
        self._observe_activity()
        # This round also serves for any that the calls above have asked for.
        self._outbox.reset("ping", next_us)
        for link in self._links.values():
            if self._idling.is_ping_due(link):
                self.send(link)
            else:
                link.detector.excuse(self._outbox.now_us)
            for callback in self.ping_callbacks:
                callback(link)
        for round_callback in self.round_callbacks:
            round_callback()
        self._postpone_suspicion()

    def _observe_activity(self) -> None:
        """Stay awake while something is unresolved, entries arrive, or our pings have news."""
        replica = self._replica
        awaits_seal = replica.has_witnesses and replica.oldest_unsealed_ms() is not None
        has_duplicate_key = len(self._links) > len(self._by_peer)
        if awaits_seal or has_duplicate_key or self._access.is_catching_up:
            self._idling.wake()
        announced = self._capabilities, self._mesh, self._clock_sync.has_median
        self._idling.observe("ping", (replica.entry_count, announced))

    def probe_if_idle(self, link: Link) -> None:
        """Ping a link that may be dead, if its peer is idle and so would not show otherwise."""
        if link.has(Capability.IDLE):
            self.probe_for_loss(link)

    def probe_for_loss(self, link: Link) -> None:
        """Ping a link on which a response is late, unless a recent ping may still be answered. The
        pong proves that the response was lost (``is_lost``), like a tail loss probe in TCP. On a
        lossy link, the regular pings take several seconds to do so.
        """
        pause_us = max(self._config.quick_fetch_us, round_trip_us(link))
        if self._outbox.now_us >= link.trips.sent_us + pause_us:
            self.send(link)

    def _current_mesh(self) -> int:
        witnesses = self._replica.sealed.membership.witnesses
        if self._own_id not in witnesses:
            return NO_MESH
        links = [self._by_peer[witness] for witness in witnesses if witness in self._by_peer]
        responsive = [link.peer_id for link in links if link.is_responsive(self._outbox.now_us)]
        return mesh_digest([self._own_id, *responsive])

    def send(self, link: Link) -> None:
        flags = self._capabilities
        if link.is_excess:
            flags |= Capability.CROWDED
        if link.via is None and self._clock_sync.seeks_leader:
            flags |= Capability.ONE_LINK
        link.is_idle_sent = self._idling.may_rest(link)
        if link.is_idle_sent:
            flags |= Capability.IDLE
        token = ping_token(flags, self._outbox.next_token(), mesh=self._mesh)
        link.trips.sent(token, self._outbox.now_us)
        self._outbox.send(link.id, Ping(token, self._outbox.now.wall_us))

    def send_full(self, link: LinkId) -> None:
        """Announce on a refused connection that this peer has no room for it."""
        token = ping_token(self._capabilities | Capability.FULL, 0)
        self._outbox.send(link, Ping(token, self._outbox.now.wall_us))

    def announce(self, capability: Capability, is_set: bool, *, at_once: bool) -> None:
        """Set or clear a capability flag in our pings. With ``at_once``, ping every link now."""
        self._capabilities &= ~capability
        if is_set:
            self._capabilities |= capability
        if at_once:
            for link in self._links.values():
                self.send(link)

    def witnesses_with(self, flag: Capability) -> tuple[PeerId, ...]:
        """Return the witnesses that announce a flag, of this peer and the linked ones."""
        return tuple(
            key
            for key in self._replica.sealed.membership.witnesses
            if (key == self._own_id and flag in self._capabilities)
            or (key in self._by_peer and self._by_peer[key].has(flag))
        )

    def record_flags(self, link: Link, ping: Ping) -> None:
        link.flags, link.mesh = flags_in(ping.token), mesh_in(ping.token)

    def answer(self, link: Link, ping: Ping) -> None:
        self._outbox.send(link.id, self._pong(link, ping.token))

    def _pong(self, link: Link, token: int) -> Pong:
        wall_us = self._outbox.now.wall_us
        if self._clock_sync.offers_time_to(link):
            return Pong(token | _CORRECTED_BIT, max(0, wall_us + self._outbox.clock.correction_us))
        return Pong(token, wall_us)

    def on_pong(self, link: Link, pong: Pong) -> bool:
        """Update the link's round trip and clock offset. Return whether a ping awaited it."""
        round_trip_us = link.trips.on_pong(pong.token & ~_CORRECTED_BIT, self._outbox.now_us)
        if round_trip_us is None:
            return False
        is_asked = bool(flags_in(pong.token) & Capability.ONE_LINK)
        may_be_followed = is_asked or link.peer_id == self._sole_witness.timekeeper
        is_corrected = may_be_followed and bool(pong.token & _CORRECTED_BIT)
        self._clock_sync.on_pong(
            link, wall_us=pong.wall_us, round_trip_us=round_trip_us, is_corrected=is_corrected
        )
        return True

    # ---------------------------------------------------------------- failure detection

    def suspect(self) -> None:
        """Close the links that the failure detector suspects."""
        now_us = self._outbox.now_us
        self._outbox.after("suspect", self._config.ping_us // 4)
        self._postpone_suspicion()
        if self._outbox.late_us > self._config.ping_us:
            return  # this process was paused, so first read what arrived meanwhile
        for link in list(self._links.values()):
            grace_us = min(2 * link.round_trip_us, MAX_SILENCE_GRACE_US) + link.transfer_us
            if link.detector.phi_milli(now_us - grace_us) > self._config.phi_threshold_milli:
                self._on_silence(link)
            elif link.is_stale(now_us):
                self.probe_if_idle(link)

    def _postpone_suspicion(self) -> None:
        """Skip the checks of the failure detectors that cannot close any link.

        They resume more than ``ping_us`` before the first link could be suspected. So if this
        process is paused until then, the check is late enough for ``suspect`` to notice the pause.
        """
        config, due_us = self._config, self._outbox.due_us("suspect")
        # A link that opens from now on starts with a detector like this one.
        detectors = [FailureDetector(self._outbox.now_us, expected_interval_us=config.ping_us // 2)]
        detectors += [link.detector for link in self._links.values()]
        trusted_us = min(
            detector.trusted_until_us(config.phi_threshold_milli) for detector in detectors
        )
        interval_us = config.ping_us // 4
        if due_us is not None:
            skipped = (trusted_us - config.ping_us - 1 - due_us) // interval_us
            self._outbox.reset("suspect", due_us + max(0, skipped) * interval_us)
