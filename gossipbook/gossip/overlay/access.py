"""Access rules: which keys may link to this peer, and which may read from it.

Members may do both, and other keys neither. Where seals can change the members, some other keys get
a part of these rights for a while (``finality/overlay/access.py``).
"""

from collections.abc import Callable, Iterable

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.overlay.link import Link
from gossipbook.identity import PeerId


class Access(Component):
    """Decides what each key may do at this peer. ``Peering`` closes the links that it forbids."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.is_catching_up = True
        self.change_callbacks: list[Callable[[], None]] = []
        """Called when a linked key may have lost its permission."""

    @property
    def members(self) -> frozenset[PeerId] | None:
        """The present members; None in an open network."""
        return self._replica.sealed.members

    def may_read(self, peer_id: PeerId) -> bool:
        """Return whether a peer may read our state, and whether its reports count."""
        members = self._replica.sealed.members
        return members is None or peer_id in members

    def readers(self, links: Iterable[Link]) -> list[Link]:
        """Return those of the links whose peers ``may_read``."""
        members = self._replica.sealed.members
        if members is None:
            return list(links)
        return [link for link in links if link.peer_id in members or self.may_read(link.peer_id)]

    def may_fetch(self, peer_id: PeerId) -> bool:
        """Return whether a peer may fetch entries from us."""
        return self.may_read(peer_id)

    def may_link(self, peer_id: PeerId, *, dialled: bool) -> bool:
        """Return whether a new link to this peer is permitted."""
        return self.may_read(peer_id)

    def may_stay(self, peer_id: PeerId, *, dialled: bool) -> bool:
        """Return whether an open link to this peer may stay open."""
        return self.may_read(peer_id)

    def is_prover(self, peer_id: PeerId) -> bool:
        """Return whether a key is no known member, but has shown that we lack a seal."""
        return False

    def set_caught_up(self, has_caught_up: bool) -> None:
        """Record whether this peer has caught up."""
        is_catching_up = not has_caught_up
        if is_catching_up != self.is_catching_up:
            self.is_catching_up = is_catching_up
            self._notify()

    def _notify(self) -> None:
        for callback in self.change_callbacks:
            callback()
