"""Seal claims: holds back a unanimous witness with lost votes while its links deliver later seals.

If every certificate needs all witnesses, one with a lost store cannot abstain. Its vote is safe as
long as another witness remembers its own. But all may have lost their stores, and then only other
peers hold the final seals. One witness that waits for those keeps all from deciding them again.

A claim outlasts its link, since a slow line may break and return. Only a certified seal that we
lacked restarts the time for claims. So a liar delays a recovery once, and not at each new seal.

A claim also outlasts a restart: the store's mark records that there is one, though not its number.
It stands until a peer that is no witness reports at least our seals, or a witness has complete
votes. The claim of a witness needs no record, because no seal is decided without that witness.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.claims import ClaimTimer
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.replica.recovery_mark import has_seal_claim
from gossipbook.replica.stored import StoredState


class SealClaims(FinalityComponent):
    """Tracks the later seals that links have claimed or proven, and how long they have taken."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self._claimed = 0
        self._claimed_by_non_witnesses = 0
        self._proven = 0
        self._timer = ClaimTimer()
        self._has_expired = False
        self._has_earlier_claim = False
        """Whether an earlier run has recorded a claim that no link has repeated or refuted."""

    @property
    def is_seal_awaited(self) -> bool:
        """Whether a link may still deliver a later seal. One that has not reported yet may."""
        if self._has_expired:
            return False
        numbers = [link.seal_number for link in self._peering.links.values()]
        is_ahead = max(self._claimed, self._proven, *numbers) > self._replica.sealed.number
        return is_ahead or self._has_earlier_claim or any(number < 0 for number in numbers)

    @property
    def needs_record(self) -> bool:
        """Whether a seal is awaited whose holder the next run might not wait for by itself."""
        is_ahead = self._claimed_by_non_witnesses > self._replica.sealed.number
        return (is_ahead or self._has_earlier_claim) and not self._has_expired

    def restore(self, stored: StoredState) -> None:
        self._has_earlier_claim = has_seal_claim(stored.votes_from)

    def on_proof(self, number: int) -> None:
        """Record a certificate of a seal that we lacked. Its entries may take any time."""
        self._proven = number
        self._has_expired = False

    def advance(self, timeout_us: int, *, is_backed: bool, is_paused: bool) -> None:
        """Record the links' claims, and let them expire after ``timeout_us`` without a proof.
        ``is_backed``: another witness has complete votes.
        """
        sealed = self._replica.sealed
        for link in self._peering.links.values():
            number = link.seal_number
            self._claimed = max(self._claimed, number)
            if number >= sealed.number and link.peer_id not in sealed.membership.witnesses:
                self._claimed_by_non_witnesses = max(self._claimed_by_non_witnesses, number)
                self._has_earlier_claim = False
        if is_backed:
            self._has_earlier_claim = False
        if is_paused or self._proven > sealed.number:
            self._timer.reset()
        elif self.is_seal_awaited:
            waited_us = self._timer.wait(self._outbox.now_us, progress=self._proven)
            self._has_expired = waited_us >= timeout_us
