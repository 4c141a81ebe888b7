"""NAT traversal: witnesses find each other by key, and use a relay if neither can dial the other.

A witness that lacks a link to another witness floods a signed ``Seeking`` message, which lists the
relays that it is linked to. The first peer on the path adds the witness's address. A witness that
lacks a link to the sender dials that address, and opens a tunnel::

    witness A                   relay                    witness B
        | <------ Seeking ------- | <------ Seeking ------- |
        | == dials, target B ===> | ------ TunnelCall ----> |
        |                         | <=== dials, target A == |
        | <============ end-to-end TLS, spliced ==========> |

The result is an ordinary link, which is replaced as soon as a direct link forms. This module
decides when to open a tunnel, and through which relay. Each witness's transport opens a connection
to the relay (a *leg*), and the relay's driver splices the two (``junction.py``).

A third witness must vote at once, so the first two need proof that they could reach it. While there
are two, the other members are *candidates*, and send ``Seeking`` too, but only as far as those two.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from gossipbook.errors import BadSignature
from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.decoding import read_bytes, read_int, read_peer_id, require
from gossipbook.gossip.framework.interface import (
    MAX_ADDRESS_BYTES,
    Address,
    OpenTunnel,
    TunnelFailed,
    TunnelRequested,
)
from gossipbook.gossip.overlay.access import Access
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.pings import Pings
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import Keypair, PeerId, verify
from gossipbook.randomness import jittered
from gossipbook.util.limits import TokenBucket, drop_oldest

MAX_RELAYS = 4
"""The maximum number of relays that a witness lists in one ``Seeking`` message. If the witness has
more relays, each message lists a new sample of them.
"""

SEEK_US = 1_000_000
"""How long a witness waits for a missing link to form directly, before it floods its first
``Seeking`` message. The interval between further messages then doubles.
"""
LONGEST_SEEK_US = 300_000_000
LONGEST_STALLED_SEEK_US = 4_000_000
"""The maximum interval between ``Seeking`` messages while less than a quorum is linked."""
MAX_AHEAD_MS = 60_000
"""A ``Seeking`` message that is dated further ahead of our clock is ignored."""
CANDIDATE_ONLINE_MS = 12_000
"""How long a candidate's ``Seeking`` counts, which allows for the loss of the next one."""

DIRECT_FIRST_US = 300_000
"""The head start that a direct dial gets over a tunnel, if its address has not failed."""
HIGHER_KEY_WAITS_US = 6_000_000
"""The extra delay before the witness with the higher key opens a tunnel. The witness with the lower
key goes first, so that only one tunnel forms. Both must try, because only one of them may be able
to reach a common relay.
"""

RETRY_US = 1_000_000
LONGEST_RETRY_US = 30_000_000
"""The maximum backoff after a failed tunnel, before the same relay is tried again for the same
witness.
"""

SLOW_US = 2_000_000
"""The round trip above which a tunnel is moved to another relay, if one is available. The current
relay may be delaying the traffic.
"""

_ROUTES_KEPT = 16 * MAX_RELAYS  # for each witness

_TAG = b"gossipbook/1 seeking\0"


class Seeking(NamedTuple):
    """Announces that a witness lacks links to other witnesses, and lists its relays.

    The signature covers the witness, the time and the relays' keys. Addresses are unsigned hints: a
    forwarder adds them, and clears those that are outside the receiver's scope.
    """

    witness: PeerId
    time_ms: int
    signature: bytes
    address: Address
    relays: tuple[tuple[PeerId, Address], ...]

    def fields(self) -> Iterable[Any]:
        relay_fields = [field for relay in self.relays for field in relay]
        return (self.witness, self.time_ms, self.signature, self.address, *relay_fields)

    @classmethod
    def read(cls, witness: Any, time_ms: Any, signature: Any, address: Any, *rest: Any) -> Seeking:
        require(
            len(rest) % 2 == 0 and len(rest) <= 2 * MAX_RELAYS,
            f"Seeking must have at most {MAX_RELAYS} pairs of relay key and address",
        )
        pairs = zip(rest[::2], rest[1::2], strict=True)
        relays = tuple((read_peer_id(key), _read_address(hint)) for key, hint in pairs)
        return cls(
            witness=read_peer_id(witness),
            time_ms=read_int(time_ms),
            signature=read_bytes(signature, 64),
            address=_read_address(address),
            relays=relays,
        )

    def signed_bytes(self, network_id: bytes) -> bytes:
        """Return the bytes that the witness signs."""
        keys = b"".join([key for key, _ in self.relays])
        return _TAG + network_id + self.witness + self.time_ms.to_bytes(8, "big") + keys


class TunnelCall(NamedTuple):
    """Notifies a witness that ``caller`` is waiting at the sending relay for a tunnel to it."""

    caller: PeerId

    @classmethod
    def read(cls, caller: Any) -> TunnelCall:
        return cls(read_peer_id(caller))


@dataclass(eq=False, repr=False)
class _Route:
    """The failure count and backoff of one relay, for tunnels to one witness."""

    failures: int = 0
    failures_in_a_row: int = 0
    not_before_us: int = 0
    is_opening: bool = False


@dataclass(eq=False, repr=False)
class _Witness:
    """Our state for reaching another witness: the content of its latest ``Seeking`` message, and
    our attempts to open a tunnel through each relay.
    """

    time_ms: int = 0  # of its latest `Seeking`
    last_seen_us: int | None = None
    budget: TokenBucket = field(default_factory=lambda: TokenBucket(1, 4))
    """Admits one of its ``Seeking`` messages a second, in bursts of up to four."""
    relays: dict[PeerId, Address] = field(default_factory=dict)  # from its latest `Seeking`
    untried: set[PeerId] = field(default_factory=set)
    routes: dict[PeerId, _Route] = field(default_factory=dict)
    not_before_us: int = 0


class Tunnels(FinalityComponent):
    """Searches for missing witnesses, opens tunnels to them, and decides which tunnels to relay."""

    def __init__(
        self,
        context: Context,
        *,
        peering: Peering,
        pings: Pings,
        access: Access,
        keypair: Keypair,
        can_open: bool,
        can_relay: bool,
    ) -> None:
        super().__init__(context)
        self._peering = peering
        self._pings = pings
        self._access = access
        self._keypair = keypair
        self._can_open = can_open
        """Whether the transport can open tunnels."""
        self._can_relay = can_relay and self._config.relay_tunnels > 0
        self._others: dict[PeerId, _Witness] = {}
        self._missing_us: dict[PeerId, int] = {}  # since when
        self._seek_us = SEEK_US
        self._sought_us = -SEEK_US
        self._signed_ms = 0
        self._membership: object = None
        self._outbox.add_timer("seek", self._seek)
        self._outbox.add_timer("tunnel", self._open_tunnels)
        peering.link_lost_callbacks.append(self._on_lost)
        pings.ping_callbacks.append(self._move_if_poor)
        pings.ping_round_callbacks.append(self._seek_as_candidate)

    def last_seen_us(self, witness: PeerId) -> int | None:
        """Return when a signed ``Seeking`` message last proved that this witness is online, if
        ever.
        """
        other = self._others.get(witness)
        return None if other is None else other.last_seen_us

    def can_reach(self, member: PeerId) -> bool:
        """Return whether a candidate has lately signed that it is linked to one of our relays."""
        other = self._others.get(member)
        if other is None or not (self._can_open and self._is_candidate(member)):
            return False
        is_online = self._outbox.local_ms < other.time_ms + CANDIDATE_ONLINE_MS
        return is_online and any(link.peer_id in other.relays for link in self._relay_links())

    def after_step(self) -> None:
        """Update the set of witnesses to which we lack a link, if the membership has changed."""
        membership = self._replica.sealed.membership
        if membership is not self._membership:
            self._membership = membership
            self._others = {
                key: other for key, other in self._others.items() if self._may_seek(key)
            }
            self._note_missing()
            self._seek_as_candidate()

    def on_link_up(self, link: Link) -> None:
        self._note_missing()
        for other in self._others.values():
            if (route := other.routes.get(link.peer_id)) is not None:
                route.failures_in_a_row = route.not_before_us = 0  # the relay is reachable again
        if link.via is not None:
            self._route(link.peer_id, link.via).is_opening = False
        elif (
            len(self._peering.links) <= self._config.links_dialled
            or link.peer_id in self._peering.relays
        ):
            self._seek_soon(0 if self._is_overdue else SEEK_US, reset_backoff=True)

    def _on_lost(self, link: Link) -> None:
        if link.via is not None and link.peer_id in self._witnesses:
            was_stable = self._outbox.now_us > link.opened_us + 2 * self._config.stood_us
            if was_stable:
                self._route(link.peer_id, link.via).failures_in_a_row = 0
            self._fail(link.peer_id, link.via)
            self._try_linked_relays(link.peer_id)
        self._note_missing()

    # ---------------------------------------------------------------- seeking

    @property
    def _witnesses(self) -> tuple[PeerId, ...]:
        return self._replica.sealed.membership.witnesses

    @property
    def _is_overdue(self) -> bool:
        """Whether a link to a witness has been missing for long enough to seek it."""
        now_us = self._outbox.now_us
        return any(since_us + SEEK_US <= now_us for since_us in self._missing_us.values())

    def _is_candidate(self, key: PeerId) -> bool:
        members = self._replica.sealed.membership.members or ()
        return len(self._witnesses) == 2 and key in members and key not in self._witnesses

    def _may_seek(self, key: PeerId) -> bool:
        return key in self._witnesses or self._is_candidate(key)

    def _seek_as_candidate(self) -> None:
        if self._is_candidate(self._own_id) and len(self._peering.preferred_links()) < 2:
            has_sought = self._signed_ms > 0
            pause_us = LONGEST_STALLED_SEEK_US if has_sought else 0
            if self._outbox.now_us >= self._sought_us + pause_us and self._relay_links():
                self._send_seeking(self._relay_links())

    def _note_missing(self) -> None:
        before, now_us = self._missing_us, self._outbox.now_us
        self._missing_us = {key: before.get(key, now_us) for key in self._peering.missing_fellows()}
        if self._missing_us.keys() - before.keys():
            self._seek_soon(SEEK_US, reset_backoff=True)

    def _seek_soon(self, delay_us: int, *, reset_backoff: bool = False) -> None:
        if self._missing_us and not self._peering.has_left:
            if reset_backoff:
                self._seek_us = SEEK_US
            self._outbox.at("seek", max(self._outbox.now_us + delay_us, self._sought_us + SEEK_US))

    def _seek(self) -> None:
        if not self._missing_us:
            return
        links = self._links_for_seeking()
        if not links:  # the first ping of a new link may be in transit
            self._seek_soon(
                SEEK_US // 8 if self._has_link_without_ping else LONGEST_STALLED_SEEK_US
            )
            return
        self._send_seeking(links)
        membership = self._replica.sealed.membership
        is_stalled = len(membership.witnesses) - len(self._missing_us) < membership.quorum
        self._seek_soon(jittered(self._seek_us, self._random))
        longest_us = LONGEST_STALLED_SEEK_US if is_stalled else LONGEST_SEEK_US
        self._seek_us = min(2 * self._seek_us, longest_us)

    def _send_seeking(self, links: list[Link]) -> None:
        self._sought_us = self._outbox.now_us
        self._signed_ms = max(self._signed_ms + 1, self._outbox.local_ms)
        unsigned = Seeking(
            witness=self._own_id,
            time_ms=self._signed_ms,
            signature=b"",
            address=b"",
            relays=self._relays_to_advertise(),
        )
        signature = self._keypair.sign(unsigned.signed_bytes(self._replica.genesis.network_id))
        self._forward(unsigned._replace(signature=signature), links)

    @property
    def _has_link_without_ping(self) -> bool:
        return any(not link.has_pinged for link in self._peering.links.values())

    def _links_for_seeking(self) -> list[Link]:
        return [
            link
            for link in self._peering.links.values()
            if link.has_pinged and link.via is None and self._access.may_read(link.peer_id)
        ]

    def _relay_links(self) -> list[Link]:
        return [link for link in self._links_for_seeking() if link.has(StatusFlag.RELAY)]

    def _relays_to_advertise(self) -> tuple[tuple[PeerId, Address], ...]:
        """Return a sample of the linked relays to advertise to other witnesses. Relays that we
        dialled come first, because they are known to be reachable.
        """
        if not self._can_open:
            return ()
        links = self._relay_links()
        links = self._random.sample(links, len(links))
        links.sort(key=lambda link: not link.dialled)
        if self._is_candidate(self._own_id):  # the other witness surely has a link to this one
            links.sort(key=lambda link: link.peer_id not in self._witnesses)
        relays = [(link.peer_id, self._address_of(link.peer_id)) for link in links]
        return tuple([(key, address) for key, address in relays if address][:MAX_RELAYS])

    def _forward(self, seeking: Seeking, links: Iterable[Link]) -> None:
        for link in links:
            message = _convert_hints(seeking, self._peering.exchange.scopes.outgoing, link.scope)
            self._outbox.send(link.id, message, droppable=True)

    def on_seeking(self, link: Link, seeking: Seeking) -> None:
        key, now_us = seeking.witness, self._outbox.now_us
        if key == self._own_id or not self._may_seek(key):
            return
        other = self._others.setdefault(key, _Witness())
        is_fresh = other.time_ms < seeking.time_ms <= self._outbox.local_ms + MAX_AHEAD_MS
        if not is_fresh or other.budget.is_empty(now_us) or not self._peering.allow_request(link):
            return
        signed = seeking.signed_bytes(self._replica.genesis.network_id)
        if not verify(key, signed, seeking.signature):
            raise BadSignature("it sent a Seeking with an invalid signature")
        other.budget.take(1, now_us)
        other.time_ms = seeking.time_ms
        other.last_seen_us = now_us
        seeking = _convert_hints(seeking, self._peering.exchange.scopes.incoming, link.scope)
        if key in self._peering.by_peer:
            seeking = seeking._replace(address=self._address_of(key))
            if key in self._peering.policy.fellows:  # the link that it lacks may be ours
                self._pings.probe_for_loss(self._peering.by_peer[key])
        others = [
            target
            for target in self._links_for_seeking()
            if target is not link and target.peer_id != key
        ]
        if self._is_candidate(key):
            others = [target for target in others if target.peer_id in self._witnesses]
        self._forward(seeking, others)
        other.relays = {relay: hint for relay, hint in seeking.relays if relay != self._own_id}
        if key in self._missing_us:
            self._answer(seeking, other)

    def _answer(self, seeking: Seeking, other: _Witness) -> None:
        """Answer the ``Seeking`` message of a witness to which we have no link. Dial the witness,
        and open a tunnel if no direct link forms.
        """
        key, book = seeking.witness, self._peering.address_book
        if seeking.address:
            book.learn(key, seeking.address, kept=self._peering.policy.fellows)
        other.not_before_us = self._outbox.now_us
        if book.may_answer(key):
            other.not_before_us += DIRECT_FIRST_US
        book.retry(key)
        other.untried = {*other.relays}
        self._outbox.after("dial", 0)
        self._outbox.after("tunnel", 0)
        if key < self._own_id or self._outbox.now_us > self._sought_us + LONGEST_STALLED_SEEK_US:
            self._seek_soon(0)  # the witness needs our relays, or at least proof that we are online

    # ---------------------------------------------------------------- opening tunnels

    def _open_tunnels(self) -> None:
        now_us = self._outbox.now_us
        for key, other in self._others.items():
            if not (self._can_open and other.untried and self._needs_tunnel(key)):
                other.untried.clear()
                continue
            if any(route.is_opening for route in other.routes.values()):
                continue
            relay = min(sorted(other.untried), key=lambda relay: self._rank(key, relay))
            due_us = max(other.not_before_us, self._route(key, relay).not_before_us)
            if key < self._own_id:
                due_us = max(due_us, self._missing_us.get(key, 0) + HIGHER_KEY_WAITS_US)
            if now_us < due_us:
                self._outbox.at("tunnel", due_us)
                continue
            other.untried.remove(relay)
            if not self._open(key, relay, self._address_of(relay) or other.relays.get(relay, b"")):
                self._outbox.after("tunnel", 1)

    def _rank(self, witness: PeerId, relay: PeerId) -> tuple[int, bool, int]:
        """Return a relay's sort key: fewest failures first, then relays that we dialled."""
        link = self._peering.by_peer.get(relay)
        is_unproven = link is None or not link.dialled
        # The keys' first bytes spread the pairs of witnesses across relays, alike at both ends.
        tiebreak = relay[0] ^ witness[0] ^ self._own_id[0]
        return self._route(witness, relay).failures, is_unproven, tiebreak

    def _needs_tunnel(self, witness: PeerId) -> bool:
        link = self._peering.by_peer.get(witness)
        if link is None:
            return witness in self._missing_us
        return link.is_stale or _is_slow_tunnel(link)

    def _open(self, witness: PeerId, relay: PeerId, address: Address) -> bool:
        if not address or self._peering.address_book.bans.is_banned(witness, self._outbox.now_us):
            return False
        route = self._route(witness, relay)
        route.is_opening = True
        link = self._peering.by_peer.get(relay)
        # Three handshakes: ours with the relay, the other witness's, and one through the tunnel.
        timeout_us = self._config.dial_timeout_us + 16 * (link.round_trip_us if link else 0)
        timeout_us *= min(4, max(1, route.failures_in_a_row))
        self._outbox.put(OpenTunnel(witness, relay, address, timeout_us))
        return True

    def on_call(self, link: Link, call: TunnelCall) -> None:
        """Connect to the relay to complete a tunnel that another witness has requested. The request
        is ignored if we have a working link to that witness, so that a relay cannot displace the
        link.
        """
        caller, witnesses = call.caller, self._witnesses
        if not (self._can_open and self._own_id in witnesses and caller in witnesses):
            return
        if caller in (self._own_id, link.peer_id) or not self._needs_tunnel(caller):
            return
        route = self._route(caller, link.peer_id)
        if not route.is_opening and route.not_before_us <= self._outbox.now_us + RETRY_US // 2:
            self._open(caller, link.peer_id, self._address_of(link.peer_id))

    def on_failed(self, failed: TunnelFailed) -> None:
        if failed.witness in self._witnesses:
            self._route(failed.witness, failed.relay).is_opening = False
            self._fail(failed.witness, failed.relay)
            self._outbox.after("tunnel", 0)

    def _fail(self, witness: PeerId, relay: PeerId) -> None:
        route = self._route(witness, relay)
        pause_us = min(RETRY_US << min(route.failures_in_a_row, 8), LONGEST_RETRY_US)
        route.failures += 1
        route.failures_in_a_row += 1
        route.not_before_us = self._outbox.now_us + pause_us

    def _try_linked_relays(self, witness: PeerId, *, excluding: PeerId | None = None) -> None:
        other = self._others.setdefault(witness, _Witness())
        linked_relays = other.relays.keys() & self._peering.by_peer.keys()
        other.untried = {relay for relay in linked_relays if relay != excluding}
        self._outbox.after("tunnel", 1)

    def _move_if_poor(self, link: Link) -> None:
        """Try another relay for a tunnel that is stale, or stays slow."""
        if link.via is None or self._own_id >= link.peer_id:
            return
        is_established = self._outbox.now_us > link.opened_us + LONGEST_RETRY_US
        if link.is_stale or (_is_slow_tunnel(link) and is_established):
            self._try_linked_relays(link.peer_id, excluding=link.via)

    def _route(self, witness: PeerId, relay: PeerId) -> _Route:
        routes = self._others.setdefault(witness, _Witness()).routes
        if relay not in routes:
            drop_oldest(routes, _ROUTES_KEPT)
        return routes.setdefault(relay, _Route())

    def _address_of(self, peer_id: PeerId) -> Address:
        """Return the address of a linked peer; empty if it is not linked, or has none."""
        link = self._peering.by_peer.get(peer_id)
        if link is None:
            return b""
        return link.address or self._peering.address_book.address_of(peer_id) or b""

    # ---------------------------------------------------------------- as a relay

    def may_relay(self, caller: PeerId, target: PeerId) -> bool:
        """Return whether this peer may relay a tunnel between ``caller`` and ``target``. Both must
        be current witnesses.
        """
        pair = {caller, target} - {self._own_id}
        return self._can_relay and len(pair) == 2 and pair <= {*self._witnesses}

    def can_call(self, target: PeerId) -> bool:
        """Return whether this relay can send a ``TunnelCall`` to the witness ``target``. The
        witness must support tunnels, and must already be linked directly: a relay never dials a
        witness for this purpose.
        """
        link = self._peering.by_peer.get(target)
        return link is not None and link.via is None and link.has(StatusFlag.TUNNELS)

    def on_requested(self, request: TunnelRequested) -> None:
        if self.may_relay(request.caller, request.target) and self.can_call(request.target):
            self._outbox.send(self._peering.by_peer[request.target].id, TunnelCall(request.caller))


def _is_slow_tunnel(link: Link) -> bool:
    return link.via is not None and link.round_trip_us > SLOW_US


def _convert_hints(
    seeking: Seeking, convert: Callable[[Address, str], Address], scope: str
) -> Seeking:
    """Return the message with each address converted for a link of this scope."""
    relays = tuple([(key, convert(address, scope)) for key, address in seeking.relays])
    return seeking._replace(address=convert(seeking.address, scope), relays=relays)


def _read_address(field: Any) -> Address:
    address = read_bytes(field)
    require(
        len(address) <= MAX_ADDRESS_BYTES, f"an address must have at most {MAX_ADDRESS_BYTES} bytes"
    )
    return address
