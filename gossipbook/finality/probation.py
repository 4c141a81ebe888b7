"""Probation: lets an unknown key prove that this peer's member list is out of date.

Bob goes home, and then Cat is admitted. If they meet without a witness, only Cat can deliver the
seal that admits her. But Bob cannot tell her from a stranger, to whom a link would show who trades,
and whose claims would make him wait. So her connection becomes a link only after a proof::

    Cat                                                       Bob
     | -- Compare: her latest seal is n ---------------------> |
     | <------- GetSeals(n - 1), GetHandovers(from the start) - |
     | -- seal n, and the chain of checkpoints --------------> |  one is later than his seal,
     | <------------------------------------------- greeting - |  and his witnesses have signed it

The chain serves if the witnesses have changed, or if Cat has pruned all her seals. Bob's requests
depend on nothing that he holds, and no other component sees the connection.

A seal names no holder, so a removed member can show one under any new key. The proof therefore
only makes Cat a *prover* (``overlay/access.py``), from which Bob may fetch. Until he has her
admission, he sends her nothing but requests, and her link neither delays nor ends his catching up.

A key that answers without a proof is refused in the handshake for a while, as is every unknown key
at a peer that is in touch with its witnesses. The refusal tells the key's user what is wrong.

If a copy of a sole witness's store has run and admitted a guest, that guest's seal may be the only
sign of it (``consensus/chain_splits.py``). So a sole witness looks at the seal too, but only to
report it. A link would let the guest prove a fork of the witness's log, which disables that key.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from gossipbook.errors import RemoteError
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.consensus.chain_splits import ChainSplits
from gossipbook.finality.consensus.messages import GetSeals, Seals
from gossipbook.finality.overlay.access import WitnessAccess
from gossipbook.finality.sync.state_sync import GetChunk, GetHandovers, Handovers
from gossipbook.gossip.anti_entropy import Compare, GetHeads
from gossipbook.gossip.codec import Codec
from gossipbook.gossip.fetching import GetEntries
from gossipbook.gossip.forks import GetIds
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import LinkId, LinkUp, Received
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.overlay.peering import Goodbye, Peering
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.identity import PeerId
from gossipbook.log.seal import FinalSeal, Seal, unpack_votes
from gossipbook.util.limits import drop_oldest

PROBATION_US = 5_000_000
"""The time for a proof, which takes one and a half round trips."""

MAX_CANDIDATES = 16
"""A further connection ends the oldest probation, so idle connections keep nobody out."""

MAX_RECEIVED_BYTES = 1_048_576
FRAME_COST_BYTES = 1_024
"""What a candidate may send, and the least that a frame counts. It takes the connection for a link,
so it also sends greetings, pings and pushes.
"""

REFUSAL_US = 120_000_000
"""How long a key without a proof is refused. That spans several of its redials, from which a
removed member infers its removal (``overlay/exclusion.py``).
"""

MAX_REFUSED = 1_024

REQUESTS = frozenset({Compare, GetHeads, GetEntries, GetIds, GetSeals, GetHandovers, GetChunk})
SENT_TO_PROVERS = REQUESTS | {Ping, Pong, YourHead, Goodbye}

ONLY_PROVERS = "no link to a known member is left"


@dataclass(slots=True, eq=False, repr=False)
class _Candidate:
    """A connection on probation."""

    up: LinkUp
    until_us: int
    awaited: set[type] = field(default_factory=lambda: {Compare})
    """The kinds of message to decode, once each. That bounds the work for a stranger."""
    comparison: Received | None = None
    received_bytes: int = 0


class Probation(FinalityComponent):
    """Holds back the connections of unknown keys, until ``Peering`` can accept or refuse them."""

    def __init__(
        self,
        context: Context,
        *,
        peering: Peering,
        access: WitnessAccess,
        splits: ChainSplits,
        codec: Codec,
    ) -> None:
        super().__init__(context)
        self._peering = peering
        self._access = access
        self._splits = splits
        self._codec = codec
        self.open_link: Callable[[LinkUp], None] = lambda _: None
        self.receive: Callable[[Received], object] = lambda _: None
        """These process the inputs that were held back."""
        self._candidates: dict[LinkId, _Candidate] = {}  # oldest first
        self._refused_until_us: dict[PeerId, int] = {}
        self._outbox.add_timer("probation", self._end_overdue)

    def is_offered(self, peer_id: PeerId) -> bool:
        """Return whether a key that may not link gets the chance of a proof."""
        if not self._replica.members_may_change or self._replica.is_closed(peer_id):
            return False
        if self._outbox.now_us < self._refused_until_us.get(peer_id, 0):
            return False
        return self._sole_witness.is_this_peer or not self._reaches_every_quorum()

    def _reaches_every_quorum(self) -> bool:
        """Return whether each seal has a signer that is linked to us, or is this peer."""
        membership = self._replica.sealed.membership
        reached = {self._own_id, *self._peering.by_peer}
        return len(set(membership.witnesses) - reached) < membership.quorum

    def begin(self, up: LinkUp) -> bool:
        """Put a new connection on probation, if it needs and gets one. Return whether it has."""
        if up.via is not None or self._access.may_link(up.peer_id, dialled=up.dialled):
            return False
        if not self.is_offered(up.peer_id):
            return False
        if len(self._candidates) >= MAX_CANDIDATES:
            self.end(next(iter(self._candidates)))
        self._candidates[up.link] = _Candidate(up, self._outbox.now_us + PROBATION_US)
        self._outbox.after("probation", PROBATION_US)
        return True

    def end(self, link_id: LinkId) -> None:
        """End a connection's probation, if it is on one. ``Peering`` refuses it without a proof."""
        if (candidate := self._candidates.pop(link_id, None)) is not None:
            self.open_link(candidate.up)
            if candidate.comparison is not None:
                self.receive(candidate.comparison)

    def _end_overdue(self) -> None:
        for candidate in list(self._candidates.values()):
            if self._outbox.now_us < candidate.until_us:
                self._outbox.at("probation", candidate.until_us)
                return
            if candidate.comparison is not None and Seals not in candidate.awaited:
                self._refuse(candidate)
            else:  # a frame may have been lost
                self.end(candidate.up.link)

    def _refuse(self, candidate: _Candidate) -> None:
        self._refused_until_us.pop(candidate.up.peer_id, None)
        self._refused_until_us[candidate.up.peer_id] = self._outbox.now_us + REFUSAL_US
        drop_oldest(self._refused_until_us, MAX_REFUSED)
        self.end(candidate.up.link)

    # ---------------------------------------------------------------- the proof

    def on_frame(self, received: Received) -> None:
        """Read a frame from a connection that is no link."""
        if (candidate := self._candidates.get(received.link)) is None:
            return
        candidate.received_bytes += max(len(received.data), FRAME_COST_BYTES)
        if candidate.received_bytes > MAX_RECEIVED_BYTES:
            self.end(received.link)
        elif (kind := self._codec.kind_of(received.data)) in candidate.awaited:
            candidate.awaited.remove(kind)
            try:
                is_proven = self._read(candidate, received)
            except RemoteError:
                is_proven = False
                candidate.awaited.clear()
            if is_proven and not self._sole_witness.is_this_peer:
                self._outbox.withholds = self._is_withheld
                self._access.on_later_seal_proven(candidate.up.peer_id)
                self.end(received.link)
            elif not candidate.awaited:
                self._refuse(candidate)

    def _read(self, candidate: _Candidate, received: Received) -> bool:
        """Handle an awaited message, and return whether it is a proof. Raises RemoteError."""
        message = self._codec.decode(received.data, max_size=self._config.max_frame_bytes)
        if isinstance(message, Seals):
            return self._has_later_seal(candidate.up.peer_id, message)
        if isinstance(message, Handovers):
            return self._has_later_checkpoint(message)
        assert isinstance(message, Compare)
        first_seal = self._replica.genesis.first_seal
        if message.seal_number > first_seal:
            candidate.comparison = received
            candidate.awaited = {Seals, Handovers}
            self._outbox.send(received.link, GetSeals(message.seal_number - 1))
            self._outbox.send(received.link, GetHandovers(first_seal))
        return False

    def _has_later_seal(self, peer_id: PeerId, message: Seals) -> bool:
        """An earlier seal proves nothing, unless it is on another chain, which is reported."""
        sealed, network_id = self._replica.sealed, self._replica.genesis.network_id
        data, votes = message.seals[-1]
        final = FinalSeal(Seal.decode(data, network_id), unpack_votes(votes))
        witnesses, quorum = sealed.membership.witnesses, sealed.membership.quorum
        is_certified = final.is_certified(witnesses, quorum, network_id)
        is_later = final.seal.number > sealed.number
        is_by_a_copy = is_later and self._sole_witness.is_this_peer
        is_other = is_by_a_copy or self._splits.retains_other(final.seal.number, final.seal.id)
        if is_certified and is_other:
            self._splits.on_other_chain(peer_id, final.seal.number)
        return is_certified and is_later

    def _has_later_checkpoint(self, message: Handovers) -> bool:
        """The first checkpoint after our seal is signed by the witnesses that we know."""
        sealed = self._replica.sealed
        for certificate in message.certificates:
            if certificate.number > sealed.number:
                return certificate.is_certified(self._replica.genesis, sealed.membership.witnesses)
        return False

    # ---------------------------------------------------------------- after the proof

    def has_only_provers(self) -> bool:
        """Return whether this peer has links, but none that could tell it that it is up to date."""
        keys = self._peering.by_peer
        return bool(keys) and all(map(self._access.is_prover, keys))

    def _is_withheld(self, link_id: LinkId, message: Message) -> bool:
        link = self._peering.links.get(link_id)
        is_to_prover = link is not None and self._access.is_prover(link.peer_id)
        return is_to_prover and type(message) not in SENT_TO_PROVERS
