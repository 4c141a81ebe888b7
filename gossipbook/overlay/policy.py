"""The overlay's policy: which peers it prefers, and whose clocks it trusts.

By default all peers are equal: any link is as good as another, and each clock has one vote. A
network with witnesses passes in a subclass (``witness_policy.py``), which prefers the witnesses.
"""

from collections.abc import Callable, Mapping

from gossipbook.framework.apply_scheduler import ApplyScheduler
from gossipbook.framework.component import Context
from gossipbook.framework.interface import LinkId
from gossipbook.identity import PeerId
from gossipbook.overlay.clock_sync import ClockSync
from gossipbook.overlay.link import Link
from gossipbook.overlay.status_flags import NO_MESH


class Policy:
    """Treats all peers as equal."""

    def __init__(self, context: Context) -> None:
        self._context = context

    @property
    def preferred(self) -> tuple[PeerId, ...]:
        """The peers for which there is always room, among our links and in the address book."""
        return ()

    @property
    def fellows(self) -> tuple[PeerId, ...]:
        """The peers that all stay linked to each other, if this peer is one of them."""
        return ()

    @property
    def keeps_preferred_link(self) -> bool:
        """Whether to stay linked to at least one preferred peer."""
        return False

    @property
    def awaits_preferred(self) -> bool:
        """Whether this peer waits for the preferred ones, so that their silence is suspicious."""
        return False

    @property
    def expects_no_links(self) -> bool:
        """Whether this peer needs none of the peers that it knows."""
        return False

    def mesh(self, by_peer: Mapping[PeerId, Link]) -> int:
        """Return the digest of our linked fellows, which our pings announce."""
        return NO_MESH

    def new_clock_sync(
        self,
        *,
        apply_scheduler: ApplyScheduler,
        links: Mapping[LinkId, Link],
        member_links: Callable[[], list[Link]],
        preferred_links: Callable[[], list[Link]],
    ) -> ClockSync:
        """Return the component that decides whose clocks count."""
        return ClockSync(
            self._context, apply_scheduler=apply_scheduler, links=links, member_links=member_links
        )
