"""Links to other peers: which to keep, whom to dial next, and which to end.

A peer keeps links to all others up to eight, to eight random ones beyond. A link that is silent for
too long is given up. A peer that breaks a rule loses its link (``punish``) and is banned for a
minute. Two processes with one key have a link each (``key_use``).

Links beyond ``link_limit`` are *guests*. Their pings ask them to leave, which a peer does if it has
dialled enough others. So an overlay keeps its degree, and a crowd behind NAT keeps its only server.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from gossipbook.gossip.address_book import AddressBook, KnownPeer
from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.capabilities import Capability, flags_in, mesh_in, ping_token
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.decoding import read_bytes, read_peer_id, require
from gossipbook.gossip.duplicate_key import KeyUse
from gossipbook.gossip.events import ClockSkew, DialRefused, PeerDown, PeerUp
from gossipbook.gossip.interface import (
    LOOPBACK,
    MAX_ADDRESS_BYTES,
    PUBLIC,
    TURNED_AWAY,
    Address,
    Dial,
    DialFailed,
    DropLink,
    LinkDown,
    LinkId,
    LinkUp,
    shown,
)
from gossipbook.gossip.link import ClockOffset, Link
from gossipbook.gossip.mesh import NO_MESH, mesh_digest
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.write_queue import Saver
from gossipbook.identity import PeerId, short
from gossipbook.log.clock import REFUTED_JUMP_US
from gossipbook.randomness import SeededRandom, jittered, random_subset
from gossipbook.replica.replica import Replica
from gossipbook.util.limits import drop_oldest

DOUBLE_DIAL_US = 3_000_000
"""Two peers that dial each other at once are through with it after so long."""

LONGEST_EXCUSE_US = 20_000_000
"""A link's silence counts only after two round trips, in which TCP retransmits, or after this."""

SKEW_STEP_US = 5_000_000
"""By how much a clock beyond the bound has to move until the user is told again."""

WITNESS_REDIAL_US = 1_000_000
"""The time between two looks of a witness for other witnesses that it could dial."""

MAX_PEERS = 64
MAX_RELAYS_KEPT = 8

NO_ROOM = (
    "it has no room for another link; join another peer, or ask its operator to raise its limit "
    "(--max-links)"
)


class Ping(NamedTuple):
    """Asks for a ``Pong``. The token also announces the sender's ``capabilities``."""

    token: int
    wall_us: int


class Pong(NamedTuple):
    """Answers a ping."""

    token: int
    wall_us: int


class Peers(NamedTuple):
    """Peers that the sender knows: (id, address). With none it asks for those of the receiver."""

    peers: tuple[tuple[PeerId, Address], ...]

    def fields(self) -> Iterable[Any]:
        return [field for peer in self.peers for field in peer]

    @classmethod
    def read(cls, *fields: Any) -> "Peers":
        require(len(fields) % 2 == 0 and len(fields) <= 2 * MAX_PEERS, "peers: id and address each")
        peers = []
        for peer_id, packed in zip(fields[::2], fields[1::2], strict=True):
            address = read_bytes(packed)
            require(
                0 < len(address) <= MAX_ADDRESS_BYTES,
                "an address of 1 to 128 bytes",
            )
            peers.append((read_peer_id(peer_id), address))
        return cls(tuple(peers))


class Goodbye(NamedTuple):
    """The sender leaves for good."""


class KeyInUse(NamedTuple):
    """Another process with the receiver's key is linked to the sender, and answers."""


class Peering:
    """The links that stand, and the addresses where others may be found."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        random: SeededRandom,
        saver: Saver,
        settling: Settling,
        scope_of: Callable[[Address], str],
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._random = random
        self._saver = saver
        self._settling = settling
        self._scope_of = scope_of
        self.links: dict[LinkId, Link] = {}
        self.by_peer: dict[PeerId, Link] = {}
        """The link to each peer: if two processes have its key, to the one that lives for
        certain."""
        self.key_use = KeyUse()
        self.dialling: dict[Address, None] = {}
        self.has_left = False
        self.when_lost: list[Callable[[Link], None]] = []
        """Called when a link is gone, for what other parts keep of it."""
        self.when_pinged: list[Callable[[Link], None]] = []
        """Called about once a second for each link, for what may have to be asked again."""
        self.relays: dict[PeerId, None] = {}
        """The peers that have carried our latest tunnels."""
        self.reached_ms: dict[str, int] = {}
        """By scope: when another peer last dialled this one from there."""
        self._capabilities: Capability = Capability.LEDGER | Capability.SEEKING
        self._mesh = NO_MESH  # as announced in our latest pings
        self._refused_by: dict[Address, None] = {}  # reported, for lack of room
        self._unproven: set[Address] = set()  # of the addresses being dialled
        self._has_changed = False
        self._remembered: dict[PeerId, Address] = {}  # as they stand in the store
        self._is_catching_up = True
        self.outgoing_witnesses: tuple[PeerId, ...] = ()
        """Their signatures may still be needed although they were removed."""
        self._skew_told_us: int | None = None
        self._turned_away = False  # a peer, for lack of room, since links were renewed
        self._suspected_us = 0  # when links were last looked at
        self._asked_us = -WITNESS_REDIAL_US  # when a link was last asked where a witness is
        self.address_book = AddressBook(own_id, config, random)
        for name, action in (
            ("ping", self.ping),
            ("suspect", self.suspect),
            ("dial", self.dial),
            ("peers", self.tell_peers),
            ("renew", self.renew),
        ):
            outbox.add_timer(name, action)

    def start(self) -> None:
        self._suspected_us = self._outbox.now_us

    def restore(self, peers: Iterable[tuple[PeerId, Address]]) -> None:
        """Peers that were linked in an earlier life."""
        for peer_id, address in peers:
            self._remembered[peer_id] = address
            self.address_book.restore(peer_id, address)

    @property
    def _witnesses(self) -> tuple[PeerId, ...]:
        """Witnesses keep links to all witnesses, beside the others; nobody else has to."""
        witnesses = self._replica.sealed.membership.witnesses
        return witnesses if self._own_id in witnesses else ()

    @property
    def _needed(self) -> set[PeerId]:
        """The peers to redial quickly: missing witnesses and our relays, and without any link also
        the peers that the user named and the witnesses."""
        needed = {*self.missing_witnesses(), *(self.relays if self._witnesses else ())}
        if not self.links:
            needed.update(
                self.address_book.bootstrap_peers(), self._replica.sealed.membership.witnesses
            )
        return needed

    def is_in_scope(self, address: Address, scope: str) -> bool:
        """Return whether an address means the same at both ends of a link with this scope."""
        return scope == LOOPBACK or self._scope_of(address) in (PUBLIC, scope)

    def may_link(self, peer_id: PeerId, *, dialled: bool) -> bool:
        """Whether to have a link with this peer. While we catch up, a peer that
        answers where we dial may have been admitted since."""
        return (
            self._replica.may_write(peer_id)
            or peer_id in self.outgoing_witnesses
            or (dialled and self._is_catching_up and self._replica.members_may_change)
        )

    def part_with_strangers(self) -> None:
        """Members may have been removed, or some peers turn out to be none."""
        for link in list(self.links.values()):
            if not self.may_link(link.peer_id, dialled=link.dialled):
                reason = f"{short(link.peer_id)} is not a member"
                self._outbox.put(DropLink(link.id, reason))
                self._lose(link, reason)

    def note_caught_up(self, has_caught_up: bool) -> None:
        """As long as we have not, others may know members that we do not know yet."""
        if self._is_catching_up == has_caught_up:
            self._is_catching_up = not has_caught_up
            self.part_with_strangers()

    def still_need(self, witnesses: Iterable[PeerId]) -> None:
        """The links to these witnesses stay although they may have been removed."""
        self.outgoing_witnesses = tuple(dict.fromkeys(witnesses))

    def take_changes(self) -> bool:
        """Whether links or dials have changed since the last call."""
        has_changed, self._has_changed = self._has_changed, False
        return has_changed

    @property
    def is_cut_off(self) -> bool:
        """Whether others are known, and none is linked."""
        return not self.links and len(self.address_book) > 0

    @property
    def is_linked_to_everyone(self) -> bool:
        most = max(self._config.link_target, len(self._witnesses))
        return max(1, self.address_book.peer_count) <= len(self.links) <= most

    def is_in_mesh(self, link: Link) -> bool:
        """Return whether both ends of a link are witnesses that hear the same witnesses."""
        return link.mesh == self._mesh != NO_MESH

    def may_ask(self, link: Link, tokens: int = 1) -> bool:
        """Take tokens for a question from the link's bucket; a question too many is ignored."""
        granted = link.requests.take(tokens, self._outbox.now_us)
        self._outbox.statistics.throttled_requests += not granted
        return granted

    def may_read(self, peer_id: PeerId) -> bool:
        """Whether a peer may have entries: a member, or a witness that was one until just now."""
        return self._replica.may_write(peer_id) or peer_id in self.outgoing_witnesses

    # ---------------------------------------------------------------- a link begins

    def on_link_up(self, up: LinkUp) -> Link | None:
        """The new link, if we want it."""
        now_us = self._outbox.now_us
        if up.dialled and up.address is not None:
            self.dialling.pop(up.address, None)
        refusal = self._why_not_link(up)
        if refusal is not None:
            self._outbox.put(DropLink(up.link, refusal))
            if up.dialled and up.address is not None:
                if up.peer_id == self._own_id:
                    self.address_book.forget_own(up.address)
                else:
                    problem = f"{shown(up.address)}: {refusal}"
                    self.address_book.failed(up.address, now_us, problem)
            self._outbox.after("dial", 0)
            return None
        if up.address is not None:
            if up.dialled:
                self.address_book.reached(up.peer_id, up.address)
            else:  # it was not dialled there: it only claims the address
                self.address_book.claimed(up.peer_id, up.address)
            self._remember(up.peer_id, up.address)
        others = self._links_to(up.peer_id)
        known = next((link for link in others if link.process == up.process), None)
        if known is not None:
            if not self._replaces(up, known):
                self._outbox.put(DropLink(up.link, "there is a link to this peer already"))
                self._outbox.after("dial", 0)
                return None
            others.remove(known)
            self._drop(known, "replaced by a newer link", is_replaced=True)
        elif len(others) > 1:
            waiting = next(link for link in others if not self.key_use.has_key(link, now_us))
            others.remove(waiting)
            self._drop(waiting, "yet another process has its key")
        elif not others and not self._has_room_for(up):
            self._tell_peers_to(up.link, up.peer_id, up.scope)
            token = ping_token(self._capabilities | Capability.FULL, 0)
            self._outbox.send(up.link, Ping(token, self._outbox.now.wall_us))
            self._outbox.put(DropLink(up.link, TURNED_AWAY))
            self._turned_away = True
            return None
        address = up.address if up.dialled else None
        link = Link(up.link, up.peer_id, address, up.dialled, now_us, self._config, up.process)
        link.via, link.scope = up.via, up.scope
        self.links[up.link] = self.by_peer[up.peer_id] = link
        self._mark_guests()
        if up.via is not None:
            self.relays.pop(up.via, None)
            self.relays[up.via] = None
            drop_oldest(self.relays, MAX_RELAYS_KEPT)
        elif not up.dialled:
            self.reached_ms[up.scope] = self._outbox.local_ms
        self.key_use.linked(link)
        if known is None and not others:
            self._outbox.emit(PeerUp(up.peer_id))
        for other in others:  # another process: does it live?
            other.trips.forget_unanswered()  # their pongs may predate its end
            self._send_ping(other)
        return link

    def _has_room_for(self, up: LinkUp) -> bool:
        """Witnesses always find room, since they may need this peer as their relay."""
        limit = max(self._config.link_limit, self._config.crowd_limit)
        is_witness = up.peer_id in self._replica.sealed.membership.witnesses
        return len(self.links) < limit or up.dialled or is_witness

    def _mark_guests(self) -> None:
        """Make guests of the newest inbound links beyond the limit."""
        links = [link for link in self.links.values() if link.peer_id not in self._witnesses]
        excess = len(links) - self._config.link_limit
        for link in reversed(links):
            link.is_guest = excess > 0 and not link.dialled
            excess -= link.is_guest

    def _links_to(self, peer_id: PeerId) -> list[Link]:
        """One for each process that has the key, the oldest first: at most two."""
        return [link for link in self.links.values() if link.peer_id == peer_id]

    def greet(self, link: Link) -> None:
        self._send_ping(link)
        self._tell_peers_to(link.id, link.peer_id, link.scope)

    def _why_not_link(self, up: LinkUp) -> str | None:
        if up.peer_id == self._own_id:
            return "this is our own peer id"
        if self.has_left:
            return "this peer has left"
        if not self.may_link(up.peer_id, dialled=up.dialled):
            return f"{short(up.peer_id)} is not a member of {self._replica.genesis.name!r}"
        if self.address_book.is_banned(up.peer_id, self._outbox.now_us):
            return "it broke a rule a short while ago"
        return None

    def _remember(self, peer_id: PeerId, address: Address) -> None:
        """Find it again after a restart, and know then that a peer may have seen our log."""
        if self._remembered.get(peer_id) != address:
            self._remembered[peer_id] = address
            drop_oldest(self._remembered, self._config.address_book_limit)
            self._saver.add_peer(peer_id, address)

    def _replaces(self, up: LinkUp, known: Link) -> bool:
        """Of two links to one peer keep the one dialled by the lower id, or the live one. A direct
        link outranks a tunnel."""
        if up.via is not None or known.via is not None:
            return known.via is not None or known.is_stale(self._outbox.now_us)
        if up.dialled == known.dialled:
            return True  # its dialler has given the old one up
        now_us = self._outbox.now_us
        if now_us - known.opened_us > DOUBLE_DIAL_US + 3 * known.round_trip_us:
            return True  # no double dial: the peer began anew, or another process has its key
        if known.is_stale(now_us):
            return True
        return up.dialled == (self._own_id < up.peer_id)

    # ---------------------------------------------------------------- a link ends

    def on_link_down(self, down: LinkDown) -> None:
        link = self.links.get(down.link)
        if link is not None:
            self._lose(link, self._ban(link, down.reason) if down.violation else down.reason)

    def on_goodbye(self, link: Link, _: Goodbye) -> None:
        self._drop(link, "it left", for_good=True)
        if link.peer_id not in self.by_peer:
            is_needed = link.peer_id in self._needed
            self.address_book.left(link.peer_id, self._outbox.now_us, is_needed=is_needed)
        self._tell_down(link, "it left")
        self._outbox.after("dial", 0)
        self._has_changed = True

    def punish(self, link: Link, violation: str) -> None:
        """The peer broke a rule: it loses this link and is banned for a while."""
        reason = self._ban(link, violation)
        self._outbox.put(DropLink(link.id, reason, violation=True))
        self._lose(link, reason)

    def leave(self) -> None:
        """Say goodbye to everyone."""
        self.has_left = True
        for link in list(self.links.values()):
            self._outbox.send(link.id, Goodbye())
            self._drop(link, "we left")

    def _ban(self, link: Link, violation: str) -> str:
        self._outbox.statistics.refused_messages += 1
        self.address_book.ban(link.peer_id, self._outbox.now_us)
        return f"{short(link.peer_id)} broke a rule: {violation}"

    def _lose(self, link: Link, reason: str) -> None:
        """The link is gone, or shall be."""
        self._forget(link)
        self._outbox.statistics.links_lost += 1
        if link.address is not None:
            # A peer that accepts and drops links is full, or knows another process with our key.
            has_stood = self._outbox.now_us - link.opened_us > self._config.stood_us
            needed = self._needed if has_stood else self.missing_witnesses()
            problem = f"the link to {shown(link.address)} was lost: {reason}"
            self._fail(link.address, problem, needed)
        elif link.via is not None:
            self.address_book.retry(link.peer_id)
        self._tell_down(link, reason)
        self._outbox.after("dial", 0)
        self._has_changed = True

    def _drop(self, link: Link, reason: str, **how: bool) -> None:
        """End a link that does its duty."""
        self._outbox.put(DropLink(link.id, reason))
        self._forget(link, **how)

    def _tell_down(self, link: Link, reason: str) -> None:
        if link.peer_id not in self.by_peer:
            self._outbox.emit(PeerDown(link.peer_id, reason))

    def _forget(self, link: Link, *, for_good: bool = False, is_replaced: bool = False) -> None:
        """A link has ended: its process left ``for_good``, or has a newer link."""
        del self.links[link.id]
        other = next(iter(self._links_to(link.peer_id)), None)
        if self.by_peer.get(link.peer_id) is link:
            del self.by_peer[link.peer_id]
            if other is not None:
                self.by_peer[link.peer_id] = other
        if not is_replaced:
            self.key_use.lost(link, other, for_good=for_good)
        self._correct_clock()
        for tidy in self.when_lost:
            tidy(link)

    # ---------------------------------------------------------------- whom to dial

    def on_dial_failed(self, failed: DialFailed) -> None:
        self.dialling.pop(failed.address, None)
        # An earlier, slow dial may have succeeded meanwhile.
        if not any(link.address == failed.address for link in self.links.values()):
            self._fail(failed.address, failed.reason, self._needed)
        self._outbox.after("dial", 0)
        self._has_changed = True

    def _fail(self, address: Address, problem: str, needed: Collection[PeerId]) -> None:
        now_us = self._outbox.now_us
        self.address_book.failed(address, now_us, problem, needed=needed, kept=self._witnesses)

    def learn(self, address: Address, peer_id: PeerId | None) -> None:
        """A peer can be dialled there; without ``peer_id`` the user has named the address."""
        if peer_id is None:
            self.address_book.add_bootstrap(address)
        elif self.may_link(peer_id, dialled=True):
            self.address_book.learn(peer_id, address)
        self.dial()  # at once: while a peer is dialled, those linked alone confirm nothing
        self._has_changed = True

    def dial(self) -> None:
        """Keep links to everyone, or to enough random peers."""
        if self.has_left:
            return
        now_us, room, book = self._outbox.now_us, self._dial_room(), self.address_book
        missing = self.missing_witnesses()
        if missing or any(link.via for link in self.links.values()):
            self._outbox.after("dial", WITNESS_REDIAL_US)
            self._ask_for_witnesses(missing)
        elif room <= 0:
            return
        linked = {key for key, link in self.by_peer.items() if link.via is None}
        candidates = book.candidates(linked, set(self.dialling), now_us)
        first = {*self._witnesses, *(self.relays if missing else ())}
        chosen = [known for known in candidates if known.peer_id in first]
        rest = [known for known in candidates if known.peer_id not in first]
        chosen += self._choose(rest, room - len(chosen))
        for known in chosen:
            self.dialling[known.address] = None
            self._outbox.put(Dial(known.address, known.peer_id))
        if len(chosen) < room or len(candidates) <= room:
            due_us = book.next_due_us(linked, set(self.dialling))
            if due_us is not None:  # if it is overdue, it is held back: see `_choose`
                self._outbox.at("dial", due_us if due_us > now_us else now_us + WITNESS_REDIAL_US)

    def _choose(self, candidates: list[KnownPeer], room: int) -> list[KnownPeer]:
        """Choose whom to dial. Those that the user named come first: gossip may bring a flood of
        addresses. Crowded peers are spared, unless we have too few links."""
        now_us = self._outbox.now_us
        if len(self._dialled_links()) >= self._config.links_dialled:
            candidates = [known for known in candidates if known.crowded_until_us <= now_us]
        named = [known for known in candidates if known.bootstrap]
        chosen = random_subset(named, max(0, room), self._random)
        others = [known for known in candidates if not known.bootstrap]
        self._unproven &= self.dialling.keys()
        if self.address_book.is_throttled and self.links:
            unproven = [known for known in others if not known.has_worked]
            is_due = not self._unproven and now_us >= self.address_book.unproven_not_before_us
            others = [known for known in others if known.has_worked]
            others += random_subset(unproven, int(is_due), self._random)
        others = random_subset(others, max(0, room - len(chosen)), self._random)
        self._unproven.update(known.address for known in others if not known.has_worked)
        return chosen + others

    def _dialled_links(self) -> list[Link]:
        return [link for link in self.links.values() if link.dialled and link.flags is not None]

    def _ask_for_witnesses(self, missing: list[PeerId]) -> None:
        """Ask a link that runs 0.3 for addresses. The others forward a ``Seeking``."""
        now_us = self._outbox.now_us
        links = [link for link in self.links.values() if not link.has(Capability.SEEKING)]
        is_unknown = None in map(self.address_book.address_of, missing)
        if links and is_unknown and now_us >= self._asked_us + WITNESS_REDIAL_US:
            self._asked_us = now_us  # the answer may not help: do not ask again with each
            self._outbox.send(self._random.choice(links).id, Peers(()))

    def missing_witnesses(self) -> list[PeerId]:
        """The other witnesses that we have no link to, if we are a witness."""
        return [
            witness
            for witness in self._witnesses
            if witness != self._own_id and witness not in self.by_peer
        ]

    def _dial_room(self) -> int:
        """The number of peers to dial now. In a large network every peer dials half of its links
        and is dialled for the other half, so that all have about as many."""
        target = self._config.link_target
        dialled = sum(link.dialled for link in self.links.values()) + len(self.dialling)
        room = target - len(self.links) - len(self.dialling)
        if self.address_book.peer_count > target:
            room = min(room, target // 2 - dialled)
        return max(room, self._config.links_dialled - dialled)

    def on_peers(self, link: Link, peers: Peers) -> None:
        if not peers.peers:
            self._tell_peers_to(link.id, link.peer_id, link.scope)
        for peer_id, address in peers.peers:
            if self.may_link(peer_id, dialled=True) and self.is_in_scope(address, link.scope):
                self.address_book.learn(peer_id, address)
        if self.missing_witnesses() or self._dial_room() > 0:
            self._outbox.after("dial", 0)

    def tell_peers(self) -> None:
        self._outbox.after("peers", jittered(self._config.peers_us, self._random))
        if self.links:
            link = self._random.choice(list(self.links.values()))
            self._tell_peers_to(link.id, link.peer_id, link.scope)

    def _tell_peers_to(self, link: LinkId, peer_id: PeerId, scope: str) -> None:
        sample = self.address_book.sample(
            self._config.peers_sample,
            leave_out=peer_id,
            may_share=lambda address: self.is_in_scope(address, scope),
        )
        if sample:
            self._outbox.send(link, Peers(tuple(sample)))

    def renew(self) -> None:
        """In a large network, give up a random link for a new one now and then. A peer that has
        dialled us may reach no other, so its link goes only if newcomers find no room."""
        self._outbox.after("renew", jittered(self._config.renew_us, self._random))
        more = self.address_book.peer_count > len(self.links) or self._turned_away
        if len(self.links) >= self._config.link_target and more:
            is_full, self._turned_away = self._turned_away, False
            links = [
                link
                for link in self.links.values()
                if (link.dialled or is_full) and not self._is_essential(link)
            ]
            if not links:
                return
            self._exchange(self._random.choice(links), "making room for another peer")

    def _exchange(self, link: Link, reason: str) -> None:
        """Drop a working link, and dial another peer instead."""
        self._drop(link, reason)
        self._tell_down(link, reason)
        self._outbox.after("dial", 0)

    def _is_essential(self, link: Link) -> bool:
        """Return whether consensus may need this link: it leads to a witness, or to our relay."""
        if not link.dialled and link.peer_id in self._replica.sealed.membership.witnesses:
            return True
        return link.peer_id in self._witnesses or link.peer_id in self.relays

    # ---------------------------------------------------------------- who is alive

    def ping(self) -> None:
        self._outbox.after("ping", jittered(self._config.ping_us, self._random))
        if self._outbox.clock.jump_us and self._outbox.now_us >= self._outbox.clock.judge_us:
            self._judge_jump()
        self._mark_guests()
        self._mesh = self._current_mesh()
        for link in self.links.values():
            self._send_ping(link)
            for ask in self.when_pinged:
                ask(link)

    def _current_mesh(self) -> int:
        if not self._witnesses:
            return NO_MESH
        links = filter(None, map(self.by_peer.get, self._witnesses))
        heard = [link.peer_id for link in links if link.is_heard(self._outbox.now_us)]
        return mesh_digest([self._own_id, *heard])

    def _send_ping(self, link: Link) -> None:
        flags = self._capabilities | Capability.CROWDED if link.is_guest else self._capabilities
        token = ping_token(flags, self._outbox.next_token(), mesh=self._mesh)
        link.trips.sent(token, self._outbox.now_us)
        self._outbox.send(link.id, Ping(token, self._outbox.now.wall_us))

    def announce(self, capability: Capability, is_set: bool, *, at_once: bool) -> None:
        """Set or clear a flag of our pings."""
        self._capabilities &= ~capability
        if is_set:
            self._capabilities |= capability
        for link in self.links.values() if at_once else ():
            self._send_ping(link)

    def on_ping(self, link: Link, ping: Ping) -> None:
        link.flags, link.mesh = flags_in(ping.token), mesh_in(ping.token)
        self._outbox.send(link.id, Pong(ping.token, self._outbox.now.wall_us))
        if link.address is not None and link.has(Capability.FULL):
            self._on_refused(link, link.address)
        elif link.address is not None and link.has(Capability.CROWDED):
            self._leave_crowd(link, link.address)

    def _on_refused(self, link: Link, address: Address) -> None:
        self._outbox.put(DropLink(link.id, NO_ROOM))
        self._lose(link, NO_ROOM)
        if address not in self._refused_by:
            self._refused_by[address] = None
            drop_oldest(self._refused_by, self._config.address_book_limit)
            self._outbox.emit(DialRefused(shown(address), NO_ROOM))

    def _leave_crowd(self, link: Link, address: Address) -> None:
        """Give up a link to a crowded peer, if enough others remain and nothing depends on it."""
        has_others = len(self._dialled_links()) > max(1, self._config.links_dialled)
        if has_others and not (self._is_catching_up or self._is_essential(link)):
            self.address_book.crowded(address, self._outbox.now_us)
            self._exchange(link, "it is crowded, and other peers are linked")

    def on_pong(self, link: Link, pong: Pong) -> None:
        """The link lives, and tells what time it is there."""
        round_trip_us = link.trips.answered(pong.token, self._outbox.now_us)
        if round_trip_us is None:
            return
        here_us = self._outbox.now.wall_us - self._outbox.clock.jump_us
        offset_us = pong.wall_us + round_trip_us // 2 - here_us
        self._has_changed |= link.clock.offset_us is None
        # A ping that has waited in a queue in one direction says little about the time.
        known_us, is_quick = link.clock.offset_us, round_trip_us < self._config.ping_us
        if known_us is None or is_quick or abs(offset_us - known_us) > round_trip_us // 2:
            link.clock.add(round_trip_us=round_trip_us, offset_us=offset_us)
        self._correct_clock()
        self._tell_skew()
        others = self._links_to(link.peer_id)
        if len(others) > 1 and self.key_use.answered(link):
            self.by_peer[link.peer_id] = link
            for other in others:
                if other is not link:
                    self._outbox.send(other.id, KeyInUse())

    def _correct_clock(self) -> None:
        """Correct our clock by those of the links."""
        if self._outbox.clock.is_in_doubt:
            return  # if we slept, they seem to be hours ahead
        # A relay could shift the clocks of all its tunnels by delaying one direction.
        offsets = [link.clock.offset_us for link in self.links.values() if link.via is None]
        self._outbox.clock.update([offset for offset in offsets if offset is not None])
        self._settling.schedule_release()  # in the corrected time

    def _tell_skew(self) -> None:
        """Tell the user when our clock leaves the bound, comes back, or jumps beyond it."""
        beyond, skew_us = self._outbox.clock.out_of_bounds, self._outbox.clock.skew_us
        told = self._skew_told_us
        if beyond != (told is not None) or (
            told is not None and abs(skew_us - told) > SKEW_STEP_US
        ):
            self._skew_told_us = skew_us if beyond else None
            self._outbox.emit(ClockSkew(skew_us, beyond))

    def _judge_jump(self) -> None:
        """Our wall clock has jumped: believe it, unless most links confirm the time before."""
        clock, links = self._outbox.clock, list(self.links.values())
        told = [link.clock.offset_us or 0 for link in links if not link.trips.is_awaited]
        refuting = [offset for offset in told if abs(offset) < abs(offset - clock.jump_us)]
        if clock.is_in_doubt and 2 * len(refuting) > len(told):
            clock.is_in_doubt, clock.judge_us = False, self._outbox.now_us + REFUTED_JUMP_US
        else:
            for link in links:
                if link.trips.is_awaited:  # it told the time before, and perhaps we slept
                    link.clock = ClockOffset()
                link.clock.shift(-clock.jump_us)
            clock.believe_jump()
        self._correct_clock()
        self._tell_skew()

    def suspect(self) -> None:
        """Give up the links whose silence has become too suspicious."""
        now_us, pause_us = self._outbox.now_us, self._config.ping_us // 4
        self._outbox.after("suspect", pause_us)
        slept_us = now_us - self._suspected_us - pause_us
        self._suspected_us = now_us
        if slept_us > self._config.ping_us:
            return  # we were not running ourselves: what came meanwhile has to be read first
        for link in list(self.links.values()):
            excused_us = min(2 * link.round_trip_us, LONGEST_EXCUSE_US) + link.transfer_us
            if link.detector.phi_milli(now_us - excused_us) > self._config.phi_threshold_milli:
                reason = "it has been silent for too long"
                self._outbox.put(DropLink(link.id, reason))
                self._lose(link, reason)
            elif link.dialled and now_us - link.opened_us > self._config.stood_us:
                self.address_book.stood(link.peer_id)
                self._refused_by.pop(link.address or b"", None)
