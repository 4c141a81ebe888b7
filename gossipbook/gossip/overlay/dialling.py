"""Dialling: decides which known peers to dial, and when.

A peer links to all known peers if there are at most eight, and otherwise to eight random ones.
It also links to the peers that its policy asks for (``policy.py``). A component that may have
caused a need for another link sets the timer "dial". After a mass failure, ``search.py`` makes room
for more dials at once.

Among many dead addresses, a random choice rarely finds a live one. So a peer also
*probes* each absent regular (``address_book.py``) once in the longest backoff, besides its other
dials. And if it has few links or few dials to spend, it tries the most promising addresses first.

A peer behind NAT in a large network dials only half of ``link_target``, and nobody dials it. It has
no link to spare, so no renewal makes room for its bootstrap addresses. It probes them in turn.

``dial_problems`` tells a user why known peers are not linked.
"""

from collections.abc import Collection

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import (
    Address,
    Dial,
    DialFailed,
    FailureCause,
    LinkUp,
    shown,
)
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.gossip.overlay.known_peer import KnownPeer
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.policy import has_few_links
from gossipbook.gossip.overlay.search import Search
from gossipbook.gossip.overlay.standing import UNRANKED, Rank
from gossipbook.identity import PeerId
from gossipbook.randomness import random_subset

RECHECK_US = 1_000_000
"""How often a peer that lacks a particular link checks whether it could dial it."""

PROBED_LINKS = 2
"""Probes may add this many links beyond ``link_target``. A regular may be beyond a partition whose
sides both have enough links, or may have lost its store and our address with it.
"""

RANDOM_EVERY = 4
"""Every so many choices ignore how promising an address is, so that no liar directs all dials."""


class Dialling(Component):
    """Starts dials, and tracks them until they succeed or fail."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self._address_book = peering.address_book
        self._search = Search(context, peering=peering)
        self.pending: dict[Address, int] = {}
        """The addresses being dialled, and since when."""
        self._unproven: set[Address] = set()  # those of them that have never worked
        self._probes: set[Address] = set()  # those of them that count as no link
        self._has_failed = False  # any dial, since the start
        self._choice_count = 0
        self._has_skipped_probe = False
        self._outbox.add_timer("dial", self.dial)
        peering.pings.liveness.stale_callbacks.append(self._replace_stale_link)
        peering.few_links_callbacks.append(self._probe_bootstrap)

    @property
    def is_awaited(self) -> bool:
        """Whether a dial should delay this peer's start. A member that was admitted later and has
        reached a preferred peer does not wait for unproven addresses, which are mostly behind NAT.
        """
        is_admitted_later = not self._replica.genesis.is_member(self._own_id)
        if is_admitted_later and self._peering.preferred_links():
            return not self._unproven.issuperset(self.pending)
        return bool(self.pending)

    def on_link_up(self, up: LinkUp) -> None:
        if up.dialled and up.address is not None:
            self.pending.pop(up.address, None)
            self._probes.discard(up.address)

    def on_dial_failed(self, failed: DialFailed) -> None:
        self.pending.pop(failed.address, None)
        self._probes.discard(failed.address)
        self._has_failed = True
        self._peering.on_dial_failed(failed)

    def on_peers(self, link: Link, peers: Peers) -> None:
        """Learn the addresses in a message, and dial them if we need more links."""
        is_accepted = self._peering.exchange.on_peers(link, peers)
        if is_accepted and (self._peering.missing_fellows() or self._room() > 0):
            self._outbox.after("dial", 0)

    def _replace_stale_link(self) -> None:
        if self._peering.wanted_peers:
            self._outbox.after("dial", 0)

    def dial(self) -> None:
        """Dial the missing fellows and wanted peers, and enough others to reach ``link_target``."""
        if self._peering.has_left:
            return
        now_us, book = self._outbox.now_us, self._address_book
        self._probe_regulars()
        room = self._room()
        is_searching = self._search.is_running
        if is_searching:
            self._outbox.after("dial", self._search.stagger_us)
        missing, wanted = self._peering.missing_fellows(), self._peering.wanted_peers
        if missing or wanted or any(link.via for link in self._peering.links.values()):
            self._outbox.after("dial", RECHECK_US)
        elif room <= 0:
            return
        linked = {key for key, link in self._peering.by_peer.items() if link.via is None}
        priority: set[PeerId | None] = {*self._peering.policy.fellows, *wanted}
        if wanted and self._peering.lacks_sought_address:
            priority.add(None)
        if missing:
            priority.update(self._peering.relays)
        candidates = book.candidates(linked, set(self.pending), now_us, needed=priority)
        chosen = [known for known in candidates if known.peer_id in priority]
        rest = [known for known in candidates if known.peer_id not in priority]
        chosen += self._choose(rest, room - len(chosen))
        for known in chosen:
            self._start(known)
        if is_searching:
            self._search.charge(len(chosen))
        if len(chosen) < room or len(candidates) <= room:
            due_us = book.next_due_us(linked, set(self.pending))
            if due_us is not None:  # an overdue address is being throttled: see `_choose`
                self._outbox.at("dial", due_us if due_us > now_us else now_us + RECHECK_US)

    def _start(self, known: KnownPeer) -> None:
        self.pending[known.address] = self._outbox.now_us
        self._outbox.put(Dial(known.address, known.peer_id))

    def _probe_regulars(self) -> None:
        """Dial the regulars that are dormant or were passed over, the longest overdue first."""
        standings = self._address_book.standings
        if len(standings) == len(standings.linked):
            return  # nobody is absent
        link_room = self._config.link_target + PROBED_LINKS - len(self._peering.links)
        room = max(link_room, self._room()) - len(self._probes)
        if room <= 0:
            return
        regulars = filter(self._needs_probe, self._address_book.regulars())
        for known in sorted(regulars, key=self._probe_due_us)[:room]:
            if (due_us := self._probe_due_us(known)) > self._outbox.now_us:
                self._outbox.at("dial", due_us)
                return
            self._probe(known)

    def _probe_bootstrap(self) -> None:
        """Dial the bootstrap address that has waited longest, if our links leave no room for it."""
        if not self._has_skipped_probe:
            # The first renewal may come right after the start, while the links are still forming.
            self._has_skipped_probe = True
            return
        if self._lacking_outbound_count(self._peering.links.values()) > 0:
            return  # ``dial`` chooses it first
        now_us, linked = self._outbox.now_us, set(self._peering.by_peer)
        due = self._address_book.candidates(linked, set(self.pending), now_us)
        waiting = [known for known in due if known.bootstrap and known.crowded_until_us <= now_us]
        if waiting:
            self._probe(min(waiting, key=lambda known: known.failed_us))

    def _probe(self, known: KnownPeer) -> None:
        self._probes.add(known.address)
        self._start(known)

    def _needs_probe(self, known: KnownPeer) -> bool:
        return known.address not in self.pending and self._address_book.is_held_back(known)

    def _probe_due_us(self, known: KnownPeer) -> int:
        overdue_us = known.failed_us + self._config.dial_backoff_limit_us * 3 // 4
        return max(overdue_us, known.crowded_until_us, self._address_book.earliest_dial_us(known))

    def _choose(self, candidates: list[KnownPeer], room: int) -> list[KnownPeer]:
        """Choose up to ``room`` peers to dial. Bootstrap addresses come first, because gossip may
        flood the address book, and expedited ones next. Peers that have too many links are skipped,
        unless we have too few outbound links.
        """
        now_us, book = self._outbox.now_us, self._address_book
        if len(self._peering.dialled_links()) >= self._config.links_dialled:
            candidates = [known for known in candidates if known.crowded_until_us <= now_us]
        bootstrap = [known for known in candidates if known.bootstrap]
        chosen = random_subset(bootstrap, max(0, room), self._random)
        others = [known for known in candidates if not known.bootstrap]
        if expedited := [known for known in others if known.is_expedited]:
            chosen += random_subset(expedited, max(0, room - len(chosen)), self._random)
            others = [known for known in others if not known.is_expedited]
        self._unproven &= self.pending.keys()
        if book.throttle.is_on and self._peering.links:
            unproven = [known for known in others if known.is_unproven]
            is_due = not self._unproven and now_us >= book.throttle.not_before_us
            others = [known for known in others if not known.is_unproven]
            if is_due:
                others += self._most_promising(unproven, 1)
        count = max(0, room - len(chosen))
        if has_few_links(self._peering.links, self._config) and not self._search.is_running:
            chosen += self._most_promising(others, count)
        else:
            chosen += random_subset(others, count, self._random)
        self._unproven.update(known.address for known in chosen if known.is_unproven)
        return chosen

    def _most_promising(self, candidates: list[KnownPeer], count: int) -> list[KnownPeer]:
        """Choose up to ``count`` peers by their ``_promise``, and among equals at random."""
        promises = {known: self._promise(known) for known in candidates}
        if len(candidates) <= count or len(set(promises.values())) == 1:
            return random_subset(candidates, count, self._random)
        chosen = []
        for _ in range(count):
            self._choice_count += 1
            choices = list(promises)
            if self._choice_count % RANDOM_EVERY:
                best = max(promises.values())
                choices = [known for known in choices if promises[known] == best]
            chosen.append(self._random.choice(choices))
            del promises[chosen[-1]]
        return chosen

    def _promise(self, known: KnownPeer) -> tuple[Rank, int]:
        """Return a sort key. Of the addresses that have not failed, those of lasting peers come
        first, and then those that are fresh in gossip.

        The latter holds only once a dial has failed, and among more addresses than one sample has.
        Otherwise all newcomers would crowd the links of their common contact.
        """
        if not known.is_reachable:
            return UNRANKED, 0
        book = self._address_book
        rank = book.standings.rank(known.peer_id)
        is_sifting = self._has_failed and len(book) > self._config.peers_sample
        freshness = known.mention if is_sifting else 0
        return (rank if rank.is_lasting else UNRANKED), 1 + freshness

    def _room(self) -> int:
        """Return the number of peers to dial now."""
        now_us = self._outbox.now_us
        links = list(self._peering.links.values())
        dials_us = [at_us for address, at_us in self.pending.items() if address not in self._probes]
        if self._search.is_running:
            links = [link for link in links if not link.is_stale]
            dials_us = [at_us for at_us in dials_us if now_us < at_us + self._search.stagger_us]
        return self._lacking_outbound_count(links) - len(dials_us)

    def _lacking_outbound_count(self, links: Collection[Link]) -> int:
        outbound_count = sum(link.dialled for link in links)
        wanted_count = self._peering.outbound_target(inbound_count=len(links) - outbound_count)
        return wanted_count - outbound_count


_ADDRESS_PLACEHOLDER = "\0"  # lets problems that differ only in their address be grouped


def dial_problems(
    book: AddressBook, linked: Collection[PeerId], count: int, *, cause: FailureCause | None = None
) -> list[str]:
    """Return messages that explain why known peers are not ``linked``, bootstrap addresses
    first.

    There is one message for each distinct reason. Together, the messages list up to ``count``
    addresses. A last message gives the number of remaining addresses. With ``cause``, return
    only those of the messages that have this cause.
    """
    known = sorted(book, key=lambda known: not known.bootstrap)
    unlinked = [peer for peer in known if peer.peer_id not in linked]
    by_problem: dict[str, list[str]] = {}
    for peer in unlinked[:count]:
        if cause is not None and peer.cause is not cause:
            continue
        where = shown(peer.address)
        problem = peer.problem or f"no answer yet from {where}"
        by_problem.setdefault(problem.replace(where, _ADDRESS_PLACEHOLDER), []).append(where)
    problems = [
        text.replace(_ADDRESS_PLACEHOLDER, ", ".join(addresses))
        for text, addresses in by_problem.items()
    ]
    if cause is None and len(unlinked) > count:
        problems.append(f"{len(unlinked) - count} more addresses are unreachable")
    return problems
