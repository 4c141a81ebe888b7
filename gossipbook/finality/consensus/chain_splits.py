"""Chain splits: detects that a linked peer holds certified seals which contradict ours.

That takes a third of the witnesses, or one with a majority quorum. In practice it is a sole witness
that has run from two copies of its store, or has recovered without a member. No seal replaces one
of ours. But each peer that meets the other chain says so, with the remedy.

The proof is a certified seal that differs from ours of the same number, or that follows another
parent. Chains of equal length exchange no seals, so a peer also asks for one whose id differs in a
link's comparison. A peer that receives a proof answers with its own latest seal, which gives the
sender its proof. A key that only the other chain has admitted shows its seal on probation
(``finality/probation.py``).

A split can also *strand* our log. We signed an entry that depends on a key which was a member only
on the abandoned chain. The entry is never delivered, and neither is any later one, so only a
warning can tell the user why the orders do not become final.
"""

from gossipbook.errors import ProtocolViolation
from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.events import STRAY_MEMBER, STRAY_PEER, STRAY_WITNESS, Divergence
from gossipbook.gossip.framework.interface import LinkId, Warn
from gossipbook.gossip.overlay.access import Access
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.pings import Pings
from gossipbook.identity import PeerId, short
from gossipbook.log.ids import key_of_log
from gossipbook.log.seal import FinalSeal, Seal, unpack_votes


class ChainSplits(FinalityComponent):
    """The links that are on another chain of seals than this peer."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self._split_at: dict[LinkId, int] = {}  # a seal number at which the chains differ
        self._is_announced = False  # that this peer is stray
        self._has_met_other_chain = False
        peering.link_lost_callbacks.append(self.remove)

    def __contains__(self, link: Link) -> bool:
        return link.id in self._split_at

    @property
    def is_stray(self) -> bool:
        """Whether a witness, or most linked members, are on another chain than this peer."""
        if not self._split_at:
            return False
        members = self._peering.member_links()
        is_outnumbered = 2 * sum(link in self for link in members) > len(members)
        return is_outnumbered or any(link in self for link in self._peering.witness_links())

    @property
    def advice(self) -> str | None:
        """The cause and the remedy if this peer is stray, and otherwise None."""
        if not self.is_stray:
            return None
        return STRAY_WITNESS if self._sole_witness.is_this_peer else STRAY_MEMBER

    def retains_other(self, number: int, seal_id: bytes) -> bool:
        """Return whether we retain a seal with this number, and another id."""
        retained = self._replica.seals
        index = len(retained) - 1 - (self._replica.sealed.number - number)
        return 0 <= index < len(retained) and retained[index].seal.id != seal_id

    def contradicts_retained(self, seal: Seal, votes: bytes) -> bool:
        """Return whether the present witnesses have certified this seal, although we retain another
        with its number. Former witnesses could sign anything. Raises RemoteError for forged votes.
        """
        return self.retains_other(seal.number, seal.id) and self.is_certified(seal, votes)

    def is_certified(self, seal: Seal, votes: bytes) -> bool:
        """Return whether the present witnesses have certified this seal. Raises RemoteError for
        forged votes.
        """
        membership, theirs = self._replica.sealed.membership, FinalSeal(seal, unpack_votes(votes))
        witnesses, quorum = membership.witnesses, membership.quorum
        if not theirs.has_quorum(witnesses, quorum):
            return False
        if not theirs.is_certified(witnesses, quorum, self._replica.genesis.network_id):
            raise ProtocolViolation(f"seal {seal.number} has no valid quorum certificate")
        return True

    def add(self, link: Link, number: int) -> None:
        """Record that a link has proven another seal with this number than ours."""
        self._split_at[link.id] = number
        self._report()
        self.on_other_chain(link.peer_id, number)

    def on_other_chain(self, peer_id: PeerId, number: int) -> None:
        """Report a proven split that leaves this peer with the market. That is done only once,
        because anybody can repeat the proof.
        """
        if not self._has_met_other_chain:
            self._emit(peer_id, number, STRAY_PEER)

    def remove(self, link: Link) -> None:
        """Forget a link that has closed, or has extended our chain after all."""
        self._split_at.pop(link.id, None)
        self._report()

    def on_checkpoint_installed(self) -> None:
        """Replace the split links, so that both ends forget a split that may have ended."""
        for link in [link for link in self._peering.links.values() if link in self]:
            self._peering.replace_link(link, "this peer has installed another history")

    def _report(self) -> None:
        """Emit a ``Divergence`` when this peer becomes stray."""
        advice, was_announced = self.advice, self._is_announced
        self._is_announced = advice is not None
        if advice is not None and not was_announced:
            link_id, number = next(iter(self._split_at.items()))
            self._emit(self._peering.links[link_id].peer_id, number, advice)

    def _emit(self, peer_id: PeerId, number: int, advice: str) -> None:
        self._has_met_other_chain = True
        self._outbox.emit(Divergence("unresolved", peer_id, number, detail=advice))


STRANDED = (
    "this peer's orders cannot become final: one follows an order of {key}, who was a member only "
    "on an abandoned chain of seals. Start a peer with a new key, which the witnesses must approve"
)


class StrandedLog(FinalityComponent):
    """Warns once if our log is stranded."""

    def __init__(self, context: Context, *, pings: Pings, access: Access) -> None:
        super().__init__(context)
        self._access = access
        self._has_warned = False
        pings.ping_round_callbacks.append(self._check)

    def _check(self) -> None:
        delivery = self._replica.delivery
        waiting = delivery.first_waiting(self._own_id)
        if not waiting or self._has_warned or self._access.is_catching_up:
            return
        for key in map(key_of_log, delivery.missing_dependencies(waiting)):
            if not (self._replica.may_write(key) or self._replica.is_retired(key)):
                self._has_warned = True
                self._outbox.put(Warn(STRANDED.format(key=short(key)), is_grave=True))
                return
