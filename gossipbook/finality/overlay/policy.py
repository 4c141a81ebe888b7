"""The overlay's policy in a network with witnesses: it prefers them, and trusts their clocks.

A seal needs the votes of a quorum, so each witness stays linked to all others. No peer refuses a
witness for lack of room, since the witness may need it as a relay (``tunnels.py``). Seals are dated
by the witnesses' clocks, so their neighbours keep that time (``witness_time.py``).
"""

from collections.abc import Callable, Mapping

from gossipbook.finality.overlay.access import WitnessAccess
from gossipbook.finality.overlay.mesh import mesh_digest
from gossipbook.finality.overlay.witness_time import WitnessClockSync
from gossipbook.finality.replica.replica import as_sealed
from gossipbook.finality.sole_witness import SoleWitness
from gossipbook.gossip.framework.apply_scheduler import ApplyScheduler
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.policy import Policy
from gossipbook.gossip.overlay.status_flags import NO_MESH
from gossipbook.identity import PeerId


class WitnessPolicy(Policy):
    """Prefers the present witnesses. ``is_volunteer`` means that this peer runs the autopilot."""

    def __init__(self, context: Context, *, is_volunteer: bool) -> None:
        super().__init__(context)
        self._own_id = context.own_id
        self._replica = as_sealed(context.replica)
        self._sole_witness = SoleWitness(context.own_id, self._replica)
        self._is_volunteer = is_volunteer
        self.access: WitnessAccess = WitnessAccess(context)

    @property
    def preferred(self) -> tuple[PeerId, ...]:
        return self._replica.sealed.membership.witnesses

    @property
    def fellows(self) -> tuple[PeerId, ...]:
        witnesses = self._replica.sealed.membership.witnesses
        return witnesses if self._own_id in witnesses else ()

    @property
    def keeps_preferred_link(self) -> bool:
        """A peer that was admitted later does, since the other members may be laptops that are
        closed or cannot be dialled. So do a sole witness's few.
        """
        is_admitted_later = not self._replica.genesis.is_member(self._own_id)
        return self._sole_witness.needs_our_link or is_admitted_later

    @property
    def awaits_preferred(self) -> bool:
        """An entry awaits its seal."""
        return self._replica.oldest_unsealed_ms() is not None

    @property
    def expects_no_links(self) -> bool:
        return self._sole_witness.expects_no_links

    def mesh(self, by_peer: Mapping[PeerId, Link]) -> int:
        witnesses = self._replica.sealed.membership.witnesses
        if self._own_id not in witnesses:
            return NO_MESH
        links = [by_peer[witness] for witness in witnesses if witness in by_peer]
        responsive = [link.peer_id for link in links if link.is_responsive]
        return mesh_digest([self._own_id, *responsive])

    def new_clock_sync(
        self,
        *,
        apply_scheduler: ApplyScheduler,
        links: Mapping[LinkId, Link],
        member_links: Callable[[], list[Link]],
        preferred_links: Callable[[], list[Link]],
    ) -> WitnessClockSync:
        return WitnessClockSync(
            self._context,
            apply_scheduler=apply_scheduler,
            links=links,
            member_links=member_links,
            witness_links=preferred_links,
            is_volunteer=self._is_volunteer,
        )
