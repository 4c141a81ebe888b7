"""Handover: what a witness that gives up its role must see done before it stops for good.

The old witnesses decide the seal that changes the witnesses, and then certify its checkpoint.
Without that certificate nobody prunes, and no new peer can verify a later checkpoint. Votes that
fall short of a quorum are kept only in memory. So an outgoing witness is needed until a present
witness has the certificate::

    outgoing witness                  present witness
    StateVotes, Compare       ----->                 it fetches any seals that it lacks
                              <-----  StateVotes     a quorum of votes confirms the handover

A ``Compare`` from that witness confirms it too. A witness can refuse to answer, so the driver
limits the wait.
"""

from gossipbook.approvals.own_approvals import OwnApprovals
from gossipbook.framework.component import Component, Context
from gossipbook.gossip.anti_entropy import AntiEntropy
from gossipbook.gossip.flow_control import slowest_round_trip_us
from gossipbook.gossip.link import Link
from gossipbook.gossip.peering import Peering
from gossipbook.log.seal import votes_needed
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.member_changes import Demote, Remove, Replace
from gossipbook.sync.checkpoints import Checkpoints, StateVotes

RETRY_US = 250_000
"""The pause between two requests for the certificate, in addition to a round trip."""


class Handover(Component):
    """Tracks whether the other witnesses still need this peer to complete its own handover."""

    def __init__(
        self,
        context: Context,
        *,
        peering: Peering,
        anti_entropy: AntiEntropy,
        checkpoints: Checkpoints,
        approvals: OwnApprovals,
    ) -> None:
        super().__init__(context)
        self._peering = peering
        self._anti_entropy = anti_entropy
        self._checkpoints = checkpoints
        self._approvals = approvals
        self._stored_number = max(checkpoints.certificates)  # certified before this run
        self._confirmed_number = 0  # the latest checkpoint whose certificate a witness has shown
        self._outbox.add_timer("handover", self.pursue)

    @property
    def is_unfinished(self) -> bool:
        """Whether this peer is giving up its role, and the others may still need it for that."""
        return self.is_undecided or self._unconfirmed() is not None

    @property
    def is_undecided(self) -> bool:
        """Whether this witness has approved giving up its role, and no quorum can decide that
        without it.
        """
        membership = self._replica.sealed.membership
        if self._own_id not in membership.witnesses:
            return False
        if membership.quorum < len(membership.witnesses):
            return False
        for change in self._approvals.member_changes():
            match change:
                case Demote(key) | Remove(key) | Replace(key, _) if key == self._own_id:
                    return True
        return False

    def pursue(self) -> None:
        """Send the witnesses our votes, and ask for theirs, until the handover is finished."""
        if not self.is_unfinished:
            return
        links = self._peering.witness_links()
        for link in links:
            self._checkpoints.send_votes(link)
            self._ask_for_certificate(link)
        self._outbox.after("handover", RETRY_US + slowest_round_trip_us(links))

    def on_number(self, link: Link, number: int) -> None:
        """Record that a linked peer has the certificates up to this checkpoint."""
        sealed = self._replica.sealed
        if link.peer_id in sealed.membership.witnesses:
            held = min(number, sealed.number)  # so that a false claim covers no later handover
            self._confirmed_number = max(self._confirmed_number, held)

    def on_state_votes(self, link: Link, message: StateVotes) -> None:
        if (handover := self._unconfirmed()) is None:
            return
        voters = {vote.witness for vote in message.votes if vote.number == handover.number}
        if len(voters) >= votes_needed(self._replica.genesis, handover.signers):
            self.on_number(link, handover.number)

    def _unconfirmed(self) -> Checkpoint | None:
        """Return the checkpoint that has ended our role, unless a witness has confirmed it.

        Earlier runs have reported the handovers that they certified, so those count only while a
        witness can be asked.
        """
        if self._own_id in self._replica.sealed.membership.witnesses:
            return None
        known_number = self._confirmed_number
        if not self._peering.witness_links():
            known_number = max(known_number, self._stored_number)
        for checkpoint in reversed(self._replica.checkpoints):
            if checkpoint.number > known_number and self._own_id in checkpoint.signers:
                return checkpoint
        return None

    def _ask_for_certificate(self, link: Link) -> None:
        """A peer answers a ``Compare`` with the seals and the checkpoint votes that its sender
        lacks. So ours omits the handover, unless the peer needs that number for a state sync.
        """
        compare, handover = self._anti_entropy.comparison(), self._unconfirmed()
        if handover is not None and link.seal_number >= compare.history_begins:
            earlier = [known for known in self._checkpoints.certificates if known < handover.number]
            compare = compare._replace(checkpoint=min(compare.checkpoint, max(earlier, default=0)))
        self._outbox.send(link.id, compare)
