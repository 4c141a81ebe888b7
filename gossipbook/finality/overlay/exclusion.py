"""Exclusion: detects that the network no longer links to this peer, because its key was removed.

Only a seal proves a removal. A peer that was offline never receives that seal, and has only its
refused dials as evidence. A refusal is not authenticated, and its sender may lag or lie. So
refusals count only while the peer has no link, and a working link erases them. The refusal of one
plain member is never enough: it may lie, or have lost the store that held our admission.

Refusals never stop a sole witness. It is warned, since they are its only sign of a chain split in
which the other side does not know its key. One lying member can cause that warning.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Address, NotAdmitted, Warn, shown
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.util.limits import drop_oldest

MAX_ADDRESSES = 1_024

REFUSED_FOR_US = 10_000_000
"""How long an address must keep refusing us before it counts. Meanwhile a lagging peer can catch
up, and a slow dial to another peer can succeed.
"""

WITNESS_REFUSED = (
    "the peer at {address} keeps refusing this sole witness as a non-member. It is out of date, or "
    "the market has split in a recovery. Pause trading until you know which: see "
    "docs/operations/recovery.md#a-sole-witness-is-refused"
)


class Exclusion(FinalityComponent):
    """Collects the refusals since our last link, and decides whether they indicate a removal."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self._first_refused_us: dict[Address, int] = {}
        self._refusing: set[Address] = set()  # for at least ``REFUSED_FOR_US``
        self._has_warned = False
        peering.link_lost_callbacks.append(self._on_link_lost)

    def is_excluded(self) -> bool:
        """Return whether we have no link, and cannot expect one: a seal has removed our key, or
        more witnesses refuse it than a quorum can leave out, or all trusted addresses do, unless
        they all belong to one plain member.
        """
        if self._peering.links or not self._replica.members_may_change:
            return False
        if not self._replica.may_write(self._own_id):
            return self._replica.is_closed(self._own_id)  # otherwise it awaits its admission
        if not self._refusing or self._sole_witness.ignores_refusals:
            return False
        membership = self._replica.sealed.membership
        witness_count = len(self._refusing & self._witness_addresses())
        tolerated = len(membership.witnesses) - membership.quorum
        if witness_count > tolerated:
            return True
        is_unanimous = self._refusing >= self._trusted_addresses()
        return is_unanimous and (witness_count > 0 or self._is_corroborated())

    def _is_corroborated(self) -> bool:
        """Return whether refusals count although none comes from a known address of a witness.

        A peer that has lost its store cannot tell who refuses it. But even an empty store knows the
        members of the genesis, so no honest peer refuses such a key unless it has been removed.
        """
        remembered = self._peering.remembered_addresses()
        if len(self._refusing & remembered) > 1:
            return True
        has_unknown_refuser = bool(self._refusing - remembered)
        return has_unknown_refuser and self._replica.genesis.is_member(self._own_id)

    def on_not_admitted(self, refusal: NotAdmitted) -> None:
        address = refusal.address
        if self._sole_witness.ignores_refusals:
            self._warn_of_split(address)
        elif not self._peering.links and address in self._trusted_addresses():
            self._record(address)
            if self._keeps_refusing(address):
                self._refusing.add(address)

    def _warn_of_split(self, address: Address) -> None:
        """Warn once if a peer that has been linked to us keeps refusing us."""
        if self._has_warned or address not in self._peering.remembered_addresses():
            return
        self._record(address)
        if self._keeps_refusing(address):
            self._has_warned = True
            self._outbox.put(Warn(WITNESS_REFUSED.format(address=shown(address)), is_grave=True))

    def _record(self, address: Address) -> None:
        self._first_refused_us.setdefault(address, self._outbox.now_us)
        # A witness can advertise a new address on each link.
        drop_oldest(self._first_refused_us, MAX_ADDRESSES)
        self._refusing &= self._first_refused_us.keys()

    def _keeps_refusing(self, address: Address) -> bool:
        return self._outbox.now_us >= self._first_refused_us[address] + REFUSED_FOR_US

    def _on_link_lost(self, link: Link) -> None:
        # A brief inbound link shows nothing: a peer that is catching up also dials non-members.
        if link.dialled or self._outbox.now_us >= link.opened_us + REFUSED_FOR_US:
            self._refusing.clear()
            if not self._sole_witness.ignores_refusals:
                self._first_refused_us.clear()
            elif address := self._peering.remembered_address(link.peer_id):
                self._first_refused_us.pop(address, None)  # a link says nothing of other peers

    def _trusted_addresses(self) -> set[Address]:
        return {*self._peering.address_book.bootstrap, *self._witness_addresses()}

    def _witness_addresses(self) -> set[Address]:
        """Return the witnesses' addresses that we know from links to them, and not by gossip."""
        witnesses = self._replica.sealed.membership.witnesses
        stored = self._peering.exchange.stored.by_peer
        return {stored[witness] for witness in witnesses if witness in stored}
