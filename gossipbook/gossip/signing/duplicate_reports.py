"""The links' reports of another process with our key (``KeyInUse``), and how long each lasts.

A peer keeps links to only two processes with one key, and turns further ones away. If a process
forgot the report with its link, two processes could each count only the peer that confirms it, and
both would sign. So a report counts until its sender confirms our log, or stays out of reach.
"""

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.identity import PeerId
from gossipbook.util.limits import drop_oldest

REDIAL_US = 2_000_000
"""The interval at which we redial a peer whose report still counts, to renew or end the report."""

REPORT_US = 10_000_000
"""How long a report counts without a link to its sender: a redial, and a slow handshake."""


class DuplicateReports(Component):
    """The peers that have reported another process with our key. Each key counts once."""

    def __init__(self, context: Context, *, peering: Peering) -> None:
        super().__init__(context)
        self._peering = peering
        self._expiry_us: dict[PeerId, int] = {}  # applies while the reporter is not linked
        self._outbox.add_timer("duplicate reports", self._review)
        peering.link_lost_callbacks.append(self._on_link_lost)

    @property
    def reporters(self) -> list[PeerId]:
        return list(self._expiry_us)

    def add(self, peer_id: PeerId) -> None:
        """Record a linked peer's report."""
        self._expiry_us[peer_id] = self._outbox.now_us + REPORT_US
        drop_oldest(self._expiry_us, self._config.address_book_limit)
        self._outbox.after("duplicate reports", REDIAL_US)

    def withdraw(self, peer_id: PeerId) -> None:
        """Discard a peer's report, if any, because that peer now confirms our log."""
        self._expiry_us.pop(peer_id, None)

    def _on_link_lost(self, link: Link) -> None:
        if link.peer_id in self._expiry_us:
            self._expiry_us[link.peer_id] = self._outbox.now_us + REPORT_US

    def _review(self) -> None:
        """Redial the reporters that are not linked, and discard the reports that have expired."""
        for peer_id, expiry_us in list(self._expiry_us.items()):
            if peer_id in self._peering.by_peer:
                continue
            if self._outbox.now_us < expiry_us:
                self._peering.address_book.retry(peer_id)
                self._outbox.after("dial", 0)
            else:
                self.withdraw(peer_id)
                self._outbox.after("confirm", 0)
        if self._expiry_us:
            self._outbox.after("duplicate reports", REDIAL_US)
