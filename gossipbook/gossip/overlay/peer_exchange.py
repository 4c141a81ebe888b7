"""Peer exchange: learns addresses from links and from gossip, and passes them on.

Each new link gets a sample of the address book, and so does a random link every ``peers_us``. The
same timer lets the book and the store follow the standings of the peers (``standing.py``).
A peer that may be stranded behind NAT also asks for samples.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from gossipbook.errors import ProtocolViolation
from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.decoding import read_bytes, read_peer_id, require
from gossipbook.gossip.framework.interface import MAX_ADDRESS_BYTES, Address, LinkId, LinkUp
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.overlay.access import Access
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.policy import Policy, lacking_link_count, outbound_target
from gossipbook.gossip.overlay.scopes import Scopes
from gossipbook.gossip.overlay.standing import LASTING_US
from gossipbook.gossip.overlay.stored_addresses import StoredAddresses
from gossipbook.identity import PeerId
from gossipbook.randomness import jittered

MAX_PEERS = 64


class Peers(NamedTuple):
    """A message with peers known to the sender, as (id, address). An empty list asks the receiver
    to send the peers that it knows.
    """

    peers: tuple[tuple[PeerId, Address], ...]

    def fields(self) -> Iterable[Any]:
        return [field for peer in self.peers for field in peer]

    @classmethod
    def read(cls, *fields: Any) -> Peers:
        require(
            len(fields) % 2 == 0 and len(fields) <= 2 * MAX_PEERS,
            f"Peers must have at most {MAX_PEERS} pairs of id and address",
        )
        peers = []
        for peer_id, packed in zip(fields[::2], fields[1::2], strict=True):
            address = read_bytes(packed)
            if not 0 < len(address) <= MAX_ADDRESS_BYTES:
                raise ProtocolViolation(f"a peer address must have 1 to {MAX_ADDRESS_BYTES} bytes")
            peers.append((read_peer_id(peer_id), address))
        return cls(tuple(peers))


class PeerExchange(Component):
    """Fills the address book, and shares it. ``links`` and ``by_peer`` are those of ``Peering``."""

    def __init__(
        self,
        context: Context,
        *,
        write_queue: WriteQueue,
        policy: Policy,
        access: Access,
        scopes: Scopes,
        book: AddressBook,
        links: Mapping[LinkId, Link],
        by_peer: Mapping[PeerId, Link],
    ) -> None:
        super().__init__(context)
        self._policy = policy
        self._access = access
        self.scopes = scopes
        self._book = book
        self._links = links
        self._by_peer = by_peer
        self.stored = StoredAddresses(context, write_queue=write_queue, policy=policy, book=book)
        self._linked_addresses: dict[PeerId, Address] = {}  # as dialled or advertised
        self._introduced_us = 0  # the links that opened until then have been introduced
        self._movers: set[PeerId] = set()  # introduced since the last round, and so not again
        self._outbox.add_timer("peers", self.share_peers)
        self._outbox.add_timer("ask for addresses", self._ask_for_addresses)
        self._outbox.add_timer("store addresses", self._store_lasting_peers)

    def on_connection(self, up: LinkUp) -> None:
        """Learn the address of a permitted connection, even if there is no room for its link."""
        if (address := self._address_of(up)) is None:
            return
        if up.dialled:
            self._book.record_success(up.peer_id, address)
        else:  # an inbound peer's address is only its own claim
            self._book.record_advertised(up.peer_id, address, kept=self._policy.preferred)
        if self._has_moved(up.peer_id, address) and up.peer_id not in self._movers:
            self._movers.add(up.peer_id)
            self._introduce(up.peer_id, address, to_links_before_us=self._outbox.now_us)
        if up.peer_id in self._linked_addresses:  # the latest connection counts, as in the book
            self._linked_addresses[up.peer_id] = address
        self.stored.offer(up.peer_id, address)

    def _has_moved(self, peer_id: PeerId, address: Address) -> bool:
        """Return whether a lasting peer has linked from another address than last time."""
        is_new = self.stored.by_peer.get(peer_id, address) != address
        return is_new and self._book.standings.rank(peer_id).is_lasting

    def on_link_up(self, up: LinkUp) -> None:
        if (address := self._address_of(up)) is not None:
            self._linked_addresses[up.peer_id] = address
            if up.peer_id not in self.stored.by_peer:
                self._outbox.after("store addresses", LASTING_US)
        self._update_standings()

    def on_link_lost(self, link: Link) -> None:
        if link.peer_id not in self._by_peer:
            self._linked_addresses.pop(link.peer_id, None)
        self._update_standings()
        if self._outbox.now_us - link.opened_us >= LASTING_US and self._may_be_stranded():
            # The peer may have moved. While its link seemed to work, gossip of that was ignored.
            self._outbox.after("ask for addresses", 0)

    def _ask_for_addresses(self) -> None:
        """Ask each link, since some may be dead too."""
        for link_id in self._links:
            self._outbox.send(link_id, Peers(()))

    def _address_of(self, up: LinkUp) -> Address | None:
        return up.address if up.dialled or self._access.may_read(up.peer_id) else None

    def on_peers(self, link: Link, peers: Peers) -> bool:
        """Learn the addresses in a message, or answer an empty one. Return False if the message is
        ignored, because its sender is a non-member that dialled us.
        """
        if not (link.dialled or self._access.may_read(link.peer_id)):
            return False
        if not peers.peers:
            self.send_sample(link.id, link.peer_id, link.scope)
        addresses, preferred = [], self._policy.preferred
        for peer_id, sent in peers.peers:
            address = self.scopes.incoming(sent, link.scope)
            if address and self._access.may_link(peer_id, dialled=True):
                self._book.learn(peer_id, address, kept=preferred)
                addresses.append(address)
        self._book.record_sample(addresses)
        return True

    def _update_standings(self) -> None:
        self._book.standings.update(self._by_peer, self._outbox.now_us)

    def review(self, *, is_leaving: bool = False) -> None:
        """Make the address book and the store follow the peers' standings."""
        self._update_standings()
        self._book.make_room(kept=self._policy.preferred)
        for peer_id, address in self._linked_addresses.items():
            if self._book.address_of(peer_id) != address:  # it was taken, or the book was full
                self._book.record_advertised(peer_id, address, kept=self._policy.preferred)
        self._offer_unstored()
        self.stored.save_order(at_once=is_leaving)

    def _store_lasting_peers(self) -> None:
        """Store a peer as soon as it is lasting. After a crash, it may be our only contact."""
        self._update_standings()
        self._offer_unstored()

    def _offer_unstored(self) -> None:
        for peer_id, address in self._linked_addresses.items():
            if peer_id not in self.stored.by_peer:
                self.stored.offer(peer_id, address)
                lasting_us = self._by_peer[peer_id].opened_us + LASTING_US
                if lasting_us > self._outbox.now_us:
                    self._outbox.at("store addresses", lasting_us)

    def share_peers(self) -> None:
        self._outbox.after("peers", jittered(self._config.peers_us, self._random))
        self.review()
        self._introduce_newcomers()
        if self._links:
            link = self._random.choice(list(self._links.values()))
            self.send_sample(link.id, link.peer_id, link.scope)
            if self._may_be_stranded():
                self._outbox.send(link.id, Peers(()))

    def _may_be_stranded(self) -> bool:
        """Return whether we may be behind NAT in an open network, and would dial more peers. We
        must then ask for addresses: a busy peer introduces nobody, and seldom sends us a sample.
        """
        if self._replica.genesis.members is not None or not self._config.peers_sample:
            return False
        if not all(link.dialled for link in self._links.values()):
            return False
        target = outbound_target(self._config, peer_count=self._book.peer_count, inbound_count=0)
        return len(self._links) < target

    def _introduce_newcomers(self) -> None:
        """Introduce each peer whose link has become lasting since the last round."""
        from_us, self._introduced_us = self._introduced_us, self._outbox.now_us - LASTING_US
        self._movers.clear()
        for peer_id, address in self._linked_addresses.items():
            opened_us = self._by_peer[peer_id].opened_us
            if from_us < opened_us <= self._introduced_us:
                self._introduce(peer_id, address, to_links_before_us=opened_us)

    def _introduce(self, peer_id: PeerId, address: Address, *, to_links_before_us: int) -> None:
        """In a small open network, send a new address to the older inbound links. A peer behind NAT
        would be stranded if its few links left before random gossip had reached it.
        """
        is_open = self._replica.genesis.members is None
        is_small = lacking_link_count(self._links, self._config) > 0
        if not (is_open and is_small and self._book.may_share_claim(peer_id, address)):
            return
        for link in self._links.values():
            is_older = link.opened_us < to_links_before_us and link.peer_id != peer_id
            if is_older and not link.dialled and self.scopes.contains(address, link.scope):
                pair = peer_id, self.scopes.outgoing(address, link.scope)
                self._outbox.send(link.id, Peers((pair,)))

    def send_sample(self, link: LinkId, peer_id: PeerId, scope: str) -> None:
        sample = self._book.sample(
            self._config.peers_sample,
            leave_out=peer_id,
            may_share=lambda address: self.scopes.contains(address, scope),
        )
        sample += self._refused_claims(peer_id, scope)[: self._config.peers_sample - len(sample)]
        if sample:
            peers = [(key, self.scopes.outgoing(address, scope)) for key, address in sample]
            self._outbox.send(link, Peers(tuple(peers)))

    def _refused_claims(self, leave_out: PeerId, scope: str) -> list[tuple[PeerId, Address]]:
        """Return the claims of linked peers in an open network that the book has refused, but that
        may be shared. The dial that settles such a claim may be 30 s away.
        """
        if self._replica.genesis.members is not None:
            return []
        return [
            (peer_id, address)
            for peer_id, address in self._linked_addresses.items()
            if self._book.address_of(peer_id) is None
            and self._book.may_share_claim(peer_id, address)
            and peer_id != leave_out
            and self.scopes.contains(address, scope)
        ]
