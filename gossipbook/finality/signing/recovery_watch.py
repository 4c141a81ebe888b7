"""What the other members do while a linked sole witness announces that it is recovering.

They accept links from unknown keys, since the witness's member list may be outdated. And a
newcomer's submissions wait longer, since the witness admits nobody meanwhile.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.overlay.access import WitnessAccess
from gossipbook.finality.signing.recovery_wait import RECOVERY_WAIT_US
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.gossip.signing.guard import Obstacle

ADMISSION_SLACK_US = 3 * RECOVERY_WAIT_US
"""The further time for a newcomer's submission."""


class RecoveryWatch(FinalityComponent, Obstacle):
    """Follows the flag ``LOST_VOTES`` in the sole witness's pings."""

    def __init__(self, context: Context, *, peering: Peering, access: WitnessAccess) -> None:
        super().__init__(context)
        self._peering = peering
        self._access = access
        self._patient_until_us = 0  # it outlasts a pause or a lost link
        peering.pings.ping_round_callbacks.append(self._follow_witness)

    @property
    def slack_us(self) -> int:
        """The further time for submissions; 0 unless a newcomer has lately seen a recovery."""
        return ADMISSION_SLACK_US if self._outbox.now_us < self._patient_until_us else 0

    def after_step(self) -> None:
        """Notice the end of a recovery without waiting for our next ping round."""
        if self._access.is_witness_recovering and (link := self._witness_link) and link.has_pinged:
            self._follow_witness()

    @property
    def _witness_link(self) -> Link | None:
        key = self._sole_witness.key
        return None if key is None else self._peering.by_peer.get(key)

    def _follow_witness(self) -> None:
        link = self._witness_link
        is_recovering = link is not None and link.has(StatusFlag.LOST_VOTES)
        self._access.set_witness_recovering(is_recovering)
        if is_recovering and not self._replica.may_write(self._own_id):
            self._patient_until_us = self._outbox.now_us + ADMISSION_SLACK_US
