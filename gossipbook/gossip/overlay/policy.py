"""Overlay policy: how many links a peer keeps, which it prefers, and whose clocks it trusts.

By default all peers are equal: any link is as good as another, and each clock has one vote. A
network with witnesses passes in a subclass (``finality/overlay/policy.py``), which prefers the
witnesses.
"""

from collections.abc import Callable, Mapping, Sized

from gossipbook.gossip.framework.apply_scheduler import ApplyScheduler
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.access import Access
from gossipbook.gossip.overlay.clock_sync import ClockSync
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.status_flags import NO_MESH
from gossipbook.identity import PeerId


class Policy:
    """Treats all peers as equal."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self.access = Access(context)
        """Who may link and read."""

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


# ---------------------------------------------------------------- the number of links


def lacking_link_count(links: Sized, config: GossipConfig) -> int:
    """Return how many links a peer lacks. In a small network, every peer lacks some."""
    return max(0, config.link_target - len(links))


def has_few_links(links: Sized, config: GossipConfig) -> bool:
    """Return whether a peer lacks most of its links, so that a few departures could strand it."""
    return 2 * len(links) < config.link_target


def outbound_target(config: GossipConfig, *, peer_count: int, inbound_count: int) -> int:
    """Return how many outbound links to keep. In a large network, half of each peer's links are
    outbound and half inbound, so that all peers have about the same degree.
    """
    count = config.link_target - inbound_count
    if peer_count > config.link_target:
        count = min(count, config.link_target // 2)
    return max(count, config.links_dialled)
