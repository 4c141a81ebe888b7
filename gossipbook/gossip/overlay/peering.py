"""Overlay management: accepts and closes links.

Theory of operation
-------------------

The connection to a peer passes through these states::

    state      next state   when
    known      dialling     we need another link, and the address is due (``dialling.py``)
    dialling   known        the dial fails; its address backs off
    dialling   linked       the connection is accepted (``on_link_up``)
    known      linked       the peer dials us, and we accept
    linked     known        the link fails or stays silent; its address backs off (``_lose``)
    linked     known        the peer leaves, or we replace a working link (``_drop``)
    linked     known        the peer runs another release; it is redialled soon (``on_link_down``)
    linked     banned       the peer violates the protocol (``disconnect_and_ban``)
    banned     known        after a minute

``Peering`` holds the linked peers, and ``AddressBook`` the known ones. A peer that is not in the
address book may dial us too, if ``access.py`` permits it and it is not banned. ``pings.py`` finds
the links that are silent. Two processes with the same key get one link each (``duplicate_key``).

Inbound links beyond ``link_limit`` are *excess links*. Our pings ask the peer on such a link to
disconnect, which it does if it has enough other outbound links. This bounds the degree of the
overlay, without cutting off peers behind NAT that can reach only one server.

All peers are equal, unless the ``Policy`` prefers some.
"""

from collections.abc import Callable, Collection
from operator import attrgetter
from typing import NamedTuple

from gossipbook.gossip.framework.apply_scheduler import ApplyScheduler
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.events import DialRefused, PeerDown, PeerUp
from gossipbook.gossip.framework.interface import (
    OTHER_RELEASE,
    REFUSED_WHEN_FULL,
    Address,
    DialFailed,
    DropLink,
    FailureCause,
    LinkDown,
    LinkId,
    LinkUp,
    shown,
)
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.gossip.overlay.duplicate_key import DuplicateKeys
from gossipbook.gossip.overlay.idling import Idling
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peer_exchange import PeerExchange
from gossipbook.gossip.overlay.pings import Ping, Pings, Pong
from gossipbook.gossip.overlay.policy import Policy, lacking_link_count, outbound_target
from gossipbook.gossip.overlay.scopes import Scopes
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import PeerId, short
from gossipbook.log.author_log import AuthorLog
from gossipbook.randomness import jittered
from gossipbook.util.limits import drop_oldest

DOUBLE_DIAL_US = 3_000_000
"""Two links with one peer that open within this time are treated as a simultaneous dial."""

MAX_RELAYS_KEPT = 8

THIRD_PROCESS = "a third process uses the same key"

NO_ROOM = (
    "it has no room for another link; join another peer, or ask its operator to raise its limit "
    "(--max-links)"
)


class Goodbye(NamedTuple):
    """The sender is shutting down."""


class KeyInUse(NamedTuple):
    """Another live process with the receiver's key is linked to the sender."""


class Peering(Component):
    """Owns the open links and the address book."""

    def __init__(
        self,
        context: Context,
        *,
        write_queue: WriteQueue,
        apply_scheduler: ApplyScheduler,
        policy: Policy,
        scopes: Scopes,
        reaches_everyone: bool,
    ) -> None:
        super().__init__(context)
        self.policy = policy
        self._access = access = policy.access
        self._reaches_everyone = reaches_everyone
        self.links: dict[LinkId, Link] = {}
        self.by_peer: dict[PeerId, Link] = {}
        """The link to each peer. If two processes share a key, this holds the link to the process
        that is known to be alive.
        """
        self.duplicate_keys = DuplicateKeys()
        self.has_left = False
        self.link_lost_callbacks: list[Callable[[Link], None]] = []
        """Called when a link closes, so that other components can release their state for it."""
        self.few_links_callbacks: list[Callable[[], None]] = []
        """Called in place of a renewal, while this peer has no link to spare."""
        self.relays: dict[PeerId, None] = {}
        """The peers that relayed our most recent tunnels."""
        self.reached_ms: dict[str, int] = {}
        """The time of the latest inbound connection, by address scope."""
        self._refusals: dict[Address, FailureCause] = {}  # since the latest link that lasted
        self.awaited_upgrades: set[Address] = set()
        """The bootstrap addresses at which another release has answered, until ours does. A failed
        dial removes none, because an upgrade begins with a stop.
        """
        self._has_changed = False
        self._sought: tuple[PeerId, ...] = ()
        self.awaited: tuple[PeerId, ...] = ()
        """The members that a recovery must hear from, and that are dialled first."""
        self._has_refused_peer = False  # for lack of room, since the last `renew`
        self.address_book = AddressBook(self._own_id, self._config, self._random)
        self.idling = Idling(context, links=self.links)
        self.clock_sync = policy.new_clock_sync(
            apply_scheduler=apply_scheduler,
            links=self.links,
            member_links=self.member_links,
            preferred_links=self.preferred_links,
        )
        self.pings = Pings(
            context,
            policy=policy,
            access=access,
            idling=self.idling,
            clock_sync=self.clock_sync,
            links=self.links,
            by_peer=self.by_peer,
            before_ping_round=self._before_pings,
            on_silence=self._on_silence,
        )
        access.change_callbacks.append(self.drop_non_members)
        access.change_callbacks.append(self.clock_sync.correct)  # voters and roles have changed
        self.exchange = PeerExchange(
            context,
            write_queue=write_queue,
            policy=policy,
            access=access,
            scopes=scopes,
            book=self.address_book,
            links=self.links,
            by_peer=self.by_peer,
        )
        self._outbox.add_timer("renew", self.renew)

    @property
    def wanted_peers(self) -> tuple[PeerId, ...]:
        """All preferred peers, if this one keeps a link to one and has none but stale ones.
        Otherwise those that it seeks or awaits, and has no link to.
        """
        if self.policy.keeps_preferred_link and not self._working_preferred_links():
            return self.policy.preferred
        if not (self._sought or self.awaited):
            return ()
        return tuple(key for key in (*self._sought, *self.awaited) if key not in self.by_peer)

    def await_keys(self, keys: Collection[PeerId]) -> None:
        """Seek links to these peers too, in place of those that were awaited before."""
        self.awaited = tuple(keys)

    @property
    def lacks_sought_address(self) -> bool:
        """Whether a sought peer may hide behind a bootstrap address that was never dialled."""
        unlinked = [key for key in self._sought if key not in self.by_peer]
        return not all(map(self.address_book.address_of, unlinked))

    def seek(self, peer_ids: tuple[PeerId, ...]) -> None:
        """Keep a link to each of these peers, until the next call."""
        if peer_ids != self._sought:
            self._sought = peer_ids
            self._outbox.after("dial", 0)

    @property
    def expected_count(self) -> int:
        """The number of known peers that we expect to reach."""
        return 0 if self.policy.expects_no_links else self.address_book.peer_count

    @property
    def _needed(self) -> set[PeerId]:
        """The peers to redial quickly: the fellows and the wanted peers to which we lack a link,
        and the relays between fellows. If we have no link at all, the set also includes the
        bootstrap peers and all preferred ones.
        """
        needed = {*self.missing_fellows(), *self.wanted_peers}
        if self.policy.fellows:
            needed.update(self.relays)
        if not self.links:
            needed.update(self.address_book.bootstrap_peers(), self.policy.preferred)
        return needed

    def member_links(self) -> list[Link]:
        """Return the links to the keys that we know to be members. Any other link may deliver
        signed data, but its reports confirm nothing.
        """
        return self._access.readers(self.links.values())

    def dialled_links(self) -> list[Link]:
        return [link for link in self.links.values() if link.dialled and link.has_pinged]

    def outbound_target(self, *, inbound_count: int) -> int:
        peer_count = self.address_book.peer_count
        return outbound_target(self._config, peer_count=peer_count, inbound_count=inbound_count)

    def preferred_links(self) -> list[Link]:
        """Return the links to the preferred peers, in the policy's order."""
        return [self.by_peer[key] for key in self.policy.preferred if key in self.by_peer]

    def _working_preferred_links(self) -> list[Link]:
        return [link for link in self.preferred_links() if not link.is_stale]

    # Finality's names for the above.
    witness_links = preferred_links

    def remembered_address(self, peer_id: PeerId) -> Address | None:
        return self.exchange.stored.by_peer.get(peer_id)

    def remembered_addresses(self) -> set[Address]:
        """Return one address for each peer that we have been linked to."""
        return set(self.exchange.stored.by_peer.values())

    def missing_fellows(self) -> list[PeerId]:
        """Return the other fellows to which we have no link."""
        fellows = self.policy.fellows
        return [key for key in fellows if key != self._own_id and key not in self.by_peer]

    def drop_non_members(self) -> None:
        """Close the links that are no longer permitted, as after a membership change."""
        self._has_changed = True  # a linked peer may also have become a member
        for link in list(self.links.values()):
            if not self._access.may_stay(link.peer_id, dialled=link.dialled):
                reason = f"{short(link.peer_id)} is not a member"
                self._outbox.put(DropLink(link.id, reason))
                self._lose(link, reason)

    def take_changes(self) -> bool:
        """Return whether links or dials have changed since the last call."""
        has_changed, self._has_changed = self._has_changed, False
        return has_changed

    @property
    def is_cut_off(self) -> bool:
        """Whether other peers are expected, but none is linked."""
        return not self.links and bool(self.expected_count or self.address_book.bootstrap)

    @property
    def misses_members(self) -> bool:
        """Whether some other member is not linked."""
        members = self._access.members or ()
        return any(key != self._own_id and key not in self.by_peer for key in members)

    @property
    def has_all_links(self) -> bool:
        """Whether all expected peers are linked, however many they are."""
        return self._reaches_everyone and max(1, self.expected_count) <= len(self.links)

    @property
    def is_linked_to_everyone(self) -> bool:
        """Whether all expected peers are linked, and few enough to form a full mesh."""
        max_links = max(self._config.link_target, len(self.policy.fellows))
        return self.has_all_links and len(self.links) <= max_links

    def allow_request(self, link: Link, tokens: int = 1) -> bool:
        """Charge a request to the link's rate limit. Return False if it must be ignored."""
        granted = link.requests.take(tokens, self._outbox.now_us)
        if not granted:
            self._outbox.statistics.throttled_requests += 1
        return granted

    def allow_read(self, link: Link, log: AuthorLog, *ranges: range) -> bool:
        """Charge a link for the pages that a read of these seqs must decode. Return False if the
        read must be skipped.
        """
        cost = log.decoding_cost(ranges)
        if not cost or link.decoding.take(cost, self._outbox.now_us):
            return True
        self._outbox.statistics.throttled_requests += 1
        return False

    # ---------------------------------------------------------------- opening links

    def on_link_up(self, up: LinkUp) -> Link | None:
        """Accept or refuse a new connection. Return its link, or None if it is refused."""
        refusal = self._refusal_reason(up)
        if refusal is not None:
            self._refuse(up, refusal)
            return None
        self.exchange.on_connection(up)
        was_linked = up.peer_id in self.by_peer
        if not self._make_room(up):
            return None
        others = self._links_to(up.peer_id)
        link = self._add_link(up)
        if not was_linked:
            self._outbox.emit(PeerUp(up.peer_id))
        for other in others:  # check whether the other process with this key is alive
            other.trips.discard_unanswered()  # earlier pongs may predate its exit
            self.pings.send(other)
        return link

    def _refuse(self, up: LinkUp, reason: str) -> None:
        """Close a connection that is not permitted, and dial another address."""
        self._outbox.put(DropLink(up.link, reason))
        if up.dialled and up.address is not None:
            if up.peer_id == self._own_id:
                self.address_book.remove_own_address(up.address)
            else:
                problem = f"{shown(up.address)}: {reason}"
                self.address_book.record_failure(up.address, self._outbox.now_us, problem)
        self._outbox.after("dial", 0)

    def _make_room(self, up: LinkUp) -> bool:
        """Close the link that a new connection replaces, if any. If there is no place for the
        connection, close it instead, and return False.
        """
        same_key = self._links_to(up.peer_id)
        same_process = next((link for link in same_key if link.process == up.process), None)
        if same_process is not None:
            if not self._replaces(up, same_process):
                self._outbox.put(DropLink(up.link, "there is a link to this peer already"))
                self._outbox.after("dial", 0)
                return False
            same_process.has_lost_double_dial = self._is_double_dial(up, same_process)
            self._drop(same_process, "replaced by a newer link", is_replaced=True)
            return True
        waiting = self._waiting_link(same_key)
        if waiting is not None and not self.duplicate_keys.is_holder(up):
            if not waiting.is_stale:
                self._outbox.send(up.link, KeyInUse())
                self._outbox.put(DropLink(up.link, THIRD_PROCESS))
                return False
            self._drop(waiting, THIRD_PROCESS, is_replaced=True)
            return True
        if not same_key and not self._has_room_for(up):
            self.exchange.send_sample(up.link, up.peer_id, up.scope)
            self.pings.send_full(up.link)
            self._outbox.put(DropLink(up.link, REFUSED_WHEN_FULL))
            self._has_refused_peer = True
            return False
        return True

    def _add_link(self, up: LinkUp) -> Link:
        link = Link(
            id=up.link,
            peer_id=up.peer_id,
            address=up.address if up.dialled else None,
            dialled=up.dialled,
            opened_us=self._outbox.now_us,
            config=self._config,
            process=up.process,
            via=up.via,
            scope=up.scope,
        )
        self.links[up.link] = self.by_peer[up.peer_id] = link
        self.exchange.on_link_up(up)
        self._mark_excess_links()
        if up.via is not None:
            self.relays.pop(up.via, None)
            self.relays[up.via] = None
            drop_oldest(self.relays, MAX_RELAYS_KEPT)
        elif not up.dialled:
            self.reached_ms[up.scope] = self._outbox.local_ms
        self.duplicate_keys.on_link_up(link)
        self.pings.liveness.on_link_up(link)
        return link

    def _has_room_for(self, up: LinkUp) -> bool:
        """Return whether there is room for a new link. The link limit does not apply to outbound
        links, nor to preferred peers.
        """
        limit = max(self._config.link_limit, self._config.crowd_limit)
        return len(self.links) < limit or up.dialled or up.peer_id in self.policy.preferred

    def _mark_excess_links(self) -> None:
        """Mark the newest inbound links beyond ``link_limit``, whose peers should move."""
        is_within_limit = len(self.links) <= self._config.link_limit
        if is_within_limit and not any(map(attrgetter("is_excess"), self.links.values())):
            return
        fellows = self.policy.fellows
        links = [link for link in self.links.values() if link.peer_id not in fellows]
        excess_count = len(links) - self._config.link_limit
        for link in reversed(links):
            link.is_excess = excess_count > 0 and not link.dialled
            if link.is_excess:
                excess_count -= 1

    def _links_to(self, peer_id: PeerId) -> list[Link]:
        """Return the links to a peer, oldest first. There are two links if two processes use the
        peer's key.
        """
        return [link for link in self.links.values() if link.peer_id == peer_id]

    def _waiting_link(self, links: list[Link]) -> Link | None:
        """Return the link, among those to one peer, whose process waits for the peer's key."""
        now_us = self._outbox.now_us
        return next((link for link in links if not self.duplicate_keys.has_key(link, now_us)), None)

    def greet(self, link: Link) -> None:
        self.pings.send(link)
        self.exchange.send_sample(link.id, link.peer_id, link.scope)

    def _refusal_reason(self, up: LinkUp) -> str | None:
        if up.peer_id == self._own_id:
            return "this is our own peer id"
        if self.has_left:
            return "this peer has left"
        if not self._access.may_link(up.peer_id, dialled=up.dialled):
            return f"{short(up.peer_id)} is not a member of {self._replica.genesis.name!r}"
        if self.address_book.bans.is_banned(up.peer_id, self._outbox.now_us):
            return "it broke a rule a short while ago"
        return None

    def _replaces(self, up: LinkUp, known: Link) -> bool:
        """Return whether a new link replaces the existing link to the same process.

        A direct link is preferred to a tunnel, and a new link to a stale one. After a simultaneous
        dial, both ends keep the link that the peer with the lower id dialled.
        """
        if up.via is not None or known.via is not None:
            return known.via is not None or known.is_stale
        if not self._is_double_dial(up, known):
            return True
        we_should_dial = self._own_id < up.peer_id
        return up.dialled == we_should_dial

    def _is_double_dial(self, up: LinkUp, known: Link) -> bool:
        """Return whether both ends have dialled each other directly, at about the same time."""
        if up.via is not None or known.via is not None:
            return False
        if up.dialled == known.dialled:
            return False  # the side that dialled has abandoned the old link
        now_us = self._outbox.now_us
        if now_us - known.opened_us > DOUBLE_DIAL_US + 3 * known.round_trip_us:
            return False  # the peer restarted, or another process has its key
        return not known.is_stale

    # ---------------------------------------------------------------- closing links

    def on_link_down(self, down: LinkDown) -> None:
        link = self.links.get(down.link)
        if link is None:
            return
        if down.violation:
            self._lose(link, self._ban(link, down.reason))
        elif self.runs_other_release(link, down):
            self._lose(link, OTHER_RELEASE, FailureCause.OTHER_RELEASE)
            self._record_refusal(link.address, FailureCause.OTHER_RELEASE)
        else:
            self._lose(link, down.reason)

    def runs_other_release(self, link: Link, down: LinkDown) -> bool:
        """Return whether that is why a link has closed. Such a peer may have banned us for frames
        that it could not read, and then closes our next links without a word.
        """
        if down.cause is FailureCause.OTHER_RELEASE:
            return True
        has_refused = self._refusals.get(link.address or b"") is FailureCause.OTHER_RELEASE
        return has_refused and not link.has_pinged

    def on_goodbye(self, link: Link, _: Goodbye) -> None:
        link.has_said_goodbye = True
        self._drop(link, "it left", is_permanent=True)
        if link.peer_id not in self.by_peer:
            is_needed = link.peer_id in self._needed
            self.address_book.record_goodbye(link.peer_id, self._outbox.now_us, is_needed=is_needed)
        self._emit_peer_down(link, "it left")
        self._outbox.after("dial", 0)
        self._has_changed = True

    def disconnect_and_ban(self, link: Link, violation: str) -> None:
        """Close the link after a protocol violation, and ban its peer for ``ban_us``."""
        reason = self._ban(link, violation)
        self._outbox.put(DropLink(link.id, reason, violation=True))
        self._lose(link, reason)

    def leave(self) -> None:
        """Send ``Goodbye`` on every link, and close it."""
        self.has_left = True
        for link in list(self.links.values()):
            self._outbox.send(link.id, Goodbye())
            self._drop(link, "we left")

    def _ban(self, link: Link, violation: str) -> str:
        self._outbox.statistics.refused_messages += 1
        self.address_book.bans.ban(link.peer_id, self._outbox.now_us)
        return f"{short(link.peer_id)} broke a rule: {violation}"

    def _lose(self, link: Link, reason: str, cause: FailureCause | None = None) -> None:
        """Remove a failed link, back off from its address, and schedule a dial."""
        self._remove_link(link)
        self._outbox.statistics.links_lost += 1
        if link.address is not None:
            # A peer that drops a link at once is full, or is linked to another process with our
            # key.
            was_stable = self._outbox.now_us - link.opened_us > self._config.stood_us
            needed = self._needed if was_stable else self.missing_fellows()
            problem = f"the link to {shown(link.address)} was lost: {reason}"
            self._fail(link.address, problem, cause, needed)
        elif link.via is not None:
            self.address_book.retry(link.peer_id)
        self._emit_peer_down(link, reason)
        self._outbox.after("dial", 0)
        self._has_changed = True

    def _drop(
        self, link: Link, reason: str, *, is_permanent: bool = False, is_replaced: bool = False
    ) -> None:
        """Close a working link, without counting a failure."""
        self._outbox.put(DropLink(link.id, reason))
        self._remove_link(link, is_permanent=is_permanent, is_replaced=is_replaced)

    def _emit_peer_down(self, link: Link, reason: str) -> None:
        if link.peer_id not in self.by_peer:
            self._outbox.emit(PeerDown(link.peer_id, reason))

    def _remove_link(
        self, link: Link, *, is_permanent: bool = False, is_replaced: bool = False
    ) -> None:
        """Remove a closed link. ``is_permanent`` means that the remote process has shut down.
        ``is_replaced`` means that a newer link takes its place.
        """
        del self.links[link.id]
        self.pings.liveness.on_link_lost(link)
        self._reset_backoff_if_stable(link)
        other = next(iter(self._links_to(link.peer_id)), None)
        if self.by_peer.get(link.peer_id) is link:
            del self.by_peer[link.peer_id]
            if other is not None:
                self.by_peer[link.peer_id] = other
        self.exchange.on_link_lost(link)
        if not is_replaced:
            self.duplicate_keys.on_link_lost(link, other, is_permanent=is_permanent)
        self.clock_sync.correct()
        for callback in self.link_lost_callbacks:
            callback(link)

    # ---------------------------------------------------------------- addresses

    def on_dial_failed(self, failed: DialFailed) -> None:
        # An earlier, slow dial may have succeeded meanwhile.
        if not any(link.address == failed.address for link in self.links.values()):
            self._fail(failed.address, failed.reason, failed.cause, self._needed)
        self._outbox.after("dial", 0)
        self._has_changed = True

    def _fail(
        self, address: Address, problem: str, cause: FailureCause | None, needed: Collection[PeerId]
    ) -> None:
        now_us = self._outbox.now_us
        if cause is FailureCause.OTHER_RELEASE and self.address_book.is_bootstrap(address):
            self.awaited_upgrades.add(address)
        self.address_book.record_failure(
            address, now_us, problem, cause=cause, needed=needed, kept=self.policy.fellows
        )

    def _reset_backoff_if_stable(self, link: Link) -> None:
        if link.dialled and self._outbox.now_us - link.opened_us > self._config.stood_us:
            self.address_book.reset_backoff(link.peer_id)
            self._refusals.pop(link.address or b"", None)

    def learn(self, address: Address, peer_id: PeerId | None) -> None:
        """Add an address. Without ``peer_id`` it is a bootstrap address."""
        if peer_id is None:
            self.address_book.add_bootstrap(address)
        else:
            preferred = self.policy.preferred
            self.address_book.offer(peer_id, address, self._outbox.now_us, kept=preferred)
        self._has_changed = True

    # ---------------------------------------------------------------- replacing links

    def renew(self) -> None:
        """Periodically replace a random link, to keep a large overlay random. An inbound link is
        replaced only if we are refusing new peers, because the peer that dialled us may be unable
        to reach anyone else.
        """
        self._outbox.after("renew", jittered(self._config.renew_us, self._random))
        if lacking_link_count(self.links, self._config):
            for callback in self.few_links_callbacks:
                callback()
            return
        is_full = self._has_refused_peer
        has_alternatives = is_full or self.address_book.peer_count > len(self.links)
        if not has_alternatives:
            return
        self._has_refused_peer = False
        links = [
            link
            for link in self.links.values()
            if (link.dialled or is_full) and not self.is_essential(link)
        ]
        if links:
            self.replace_link(self._random.choice(links), "making room for another peer")

    def replace_link(self, link: Link, reason: str) -> None:
        """Drop a working link, and dial another peer instead."""
        self._drop(link, reason)
        self._emit_peer_down(link, reason)
        self._outbox.after("dial", 0)

    def is_essential(self, link: Link) -> bool:
        """Return whether we may need this link for its peer: a preferred one, or our relay."""
        if not link.dialled and link.peer_id in self.policy.preferred:
            return True
        if self.policy.keeps_preferred_link and self._working_preferred_links() == [link]:
            return True
        return link.peer_id in (*self.policy.fellows, *self.relays, *self._sought)

    # ---------------------------------------------------------------- pings

    def _before_pings(self) -> None:
        self._mark_excess_links()
        for link in self.links.values():
            self._reset_backoff_if_stable(link)

    def on_ping(self, link: Link, ping: Ping) -> None:
        """Answer a ping, and close the link if its flags ask for that."""
        self.pings.record_flags(link, ping)
        self.pings.answer(link, ping)
        if self.awaited_upgrades:
            own = {known.address for known in self.address_book if known.peer_id == link.peer_id}
            self.awaited_upgrades &= {*self.address_book.bootstrap} - own
        if link.address is not None and link.has(StatusFlag.FULL):
            self._leave_full_peer(link, link.address)
        elif link.address is not None and link.has(StatusFlag.CROWDED):
            self._leave_crowd(link, link.address)

    def _leave_full_peer(self, link: Link, address: Address) -> None:
        """Close the link to a peer that has no room for it, and report that once."""
        self._outbox.put(DropLink(link.id, NO_ROOM))
        self._lose(link, NO_ROOM, FailureCause.NO_ROOM)
        if self._refusals.get(address) is not FailureCause.NO_ROOM:
            self._record_refusal(address, FailureCause.NO_ROOM)
            self._outbox.emit(DialRefused(shown(address), NO_ROOM))

    def _record_refusal(self, address: Address | None, cause: FailureCause) -> None:
        if address is not None:
            self._refusals[address] = cause
            drop_oldest(self._refusals, self._config.address_book_limit)

    def _leave_crowd(self, link: Link, address: Address) -> None:
        """Close the link to a peer that has too many links. The link stays open if we have too few
        other links, or if it is essential.
        """
        has_others = len(self.dialled_links()) > max(1, self._config.links_dialled)
        if has_others and not (self._access.is_catching_up or self.is_essential(link)):
            self.address_book.mark_crowded(address, self._outbox.now_us)
            self.replace_link(link, "it has too many links, and we have enough others")

    def on_pong(self, link: Link, pong: Pong) -> None:
        """Update the link's round trip and clock offset from a pong. If two processes share the
        peer's key, also record that the process on this link is alive.
        """
        was_measured = link.clock.offset_us is not None
        if not self.pings.on_pong(link, pong):
            return
        if not was_measured:
            self._has_changed = True
        if len(self.links) == len(self.by_peer):
            return  # no key has two links
        others = self._links_to(link.peer_id)
        if len(others) > 1 and self.duplicate_keys.on_pong(link):
            self.by_peer[link.peer_id] = link
            for other in others:
                if other is not link:
                    self._outbox.send(other.id, KeyInUse())

    def _on_silence(self, link: Link) -> None:
        reason = "it has been silent for too long"
        self._outbox.put(DropLink(link.id, reason))
        self._lose(link, reason)
