"""The sole witness: what changes if a network has exactly one, as after ``gossipbook start``.

Every entry has to pass it, and its vote alone decides. So the overlay becomes a star, and no rule
can rely on a second witness to outvote it or to back it. The other members are often strangers,
so no single one of them may stop it. Components ask the questions below, and do not count the
witnesses themselves. All answers follow the present membership. For any other set of witnesses, and
in lower layers, ``sole_witness_of`` gives the definition.
"""

from dataclasses import dataclass

from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.seal_builder import MAX_CLOCK_ERROR_MS
from gossipbook.gossip.framework.claims import CLAIM_PAUSE_US
from gossipbook.identity import PeerId
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.membership import sole_witness_of

MAX_HUB_MEMBERS = 32
"""Up to this many members all stay linked to a sole witness: a class, on an ordinary uplink."""


@dataclass(frozen=True, slots=True)
class SoleWitness:
    """One peer's view of the sole witness, who may be that peer itself."""

    _own_id: PeerId
    _replica: SealedReplica

    @property
    def key(self) -> PeerId | None:
        """The sole witness; None if there are none or several."""
        return self._replica.sealed.sole_witness

    @property
    def is_this_peer(self) -> bool:
        return self._replica.sealed.sole_witness == self._own_id

    # ---------------------------------------------------------------- links and pushes

    @property
    def hub(self) -> PeerId | None:
        """The peer that pushes each entry to all its links, which then need not forward it."""
        return self.key

    @property
    def needs_our_link(self) -> bool:
        """Whether this peer is one of the few members that all stay linked to a sole witness."""
        members = self._replica.sealed.membership.members
        is_small = members is not None and len(members) <= MAX_HUB_MEMBERS
        return is_small and self.key is not None and not self.is_this_peer

    @property
    def expects_no_links(self) -> bool:
        """Whether this peer is the sole witness of a market that one member began, as its founder
        or a successor. All running members link to it, and it needs none of them.
        """
        return self.is_this_peer and len(self._replica.genesis.members or ()) == 1

    @property
    def ignores_refusals(self) -> bool:
        """Whether refused dials cannot mean a removal: only this peer could have sealed one."""
        return self.is_this_peer

    # ---------------------------------------------------------------- seals

    @property
    def decided_latest_seal(self) -> bool:
        """Whether one witness decided the latest seal. It then needed no voting round, and all
        its copies leave by that witness's uplink.
        """
        return sole_witness_of(self._replica.sealed.deciders) is not None

    @property
    def makes_all_seals(self) -> bool:
        """Whether only this peer's key can have made a later seal than ours. A complete store then
        needs no catching up, and after a lost one only plain members can report its seals.
        """
        return self.is_this_peer

    def latest_own_seal(self, at_most: int) -> int:
        """Return the latest retained seal or checkpoint up to this number that this peer's key has
        decided alone, or else 0. Such a seal is on disk before it is final.
        """
        checkpoints = filter(self.certifies_alone, self._replica.checkpoints)
        latest = max((kept.number for kept in checkpoints if kept.number <= at_most), default=0)
        for seal, certificate in reversed(self._replica.seals):
            signer = sole_witness_of([vote.witness for vote in certificate])
            if seal.number <= at_most and signer == self._own_id:
                return max(latest, seal.number)
        return latest

    # ---------------------------------------------------------------- checkpoints

    def certifies_alone(self, checkpoint: Checkpoint) -> bool:
        """Return whether this peer's vote alone certifies a checkpoint, as it does its handover.
        Nobody could outvote its corrupt memory, so it must recheck the checkpoint first.
        """
        return sole_witness_of(checkpoint.signers) == self._own_id

    @property
    def rechecks_next_checkpoint(self) -> bool:
        """Whether this peer will certify the next checkpoint alone."""
        return self.is_this_peer

    # ---------------------------------------------------------------- clocks

    @property
    def leads_clocks(self) -> bool:
        """Whether this peer's clock dates all seals, so that it prevails over any one link's."""
        return self.is_this_peer

    @property
    def timekeeper(self) -> PeerId | None:
        """The peer whose time this one keeps, even against a majority of its links."""
        return None if self.is_this_peer else self.key

    @property
    def proven_time_ms(self) -> int | None:
        """A time that the witnesses' clock has reached, by the latest seal. A leader among several
        may have dated it ahead of the others.
        """
        sealed = self._replica.sealed
        if self.key is None:
            return sealed.time_ms - MAX_CLOCK_ERROR_MS
        return sealed.time_ms if sealed.deciders == (self.timekeeper,) else None

    # ---------------------------------------------------------------- claims

    @property
    def claim_pause_us(self) -> int | None:
        """How long an unproven claim of a later seal may interrupt this peer's votes, if at all."""
        return CLAIM_PAUSE_US if self.is_this_peer else None
