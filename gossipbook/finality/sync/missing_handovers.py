"""Missing handovers: what a state sync does if no link can prove its checkpoint to this peer.

A link that lacks the handovers since our latest certificate stays silent. A member that has come
with an invitation then falls back on its inviter's checkpoint, as a guest would. Any other peer
keeps asking, and reports the remedy.

The fallback is no trusted checkpoint until a link has supplied it. So it holds up no seal and no
vote, and a member that can catch up from its own store never relies on it.
"""

from collections.abc import Iterable
from typing import NamedTuple

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.checkpoints import CheckpointId, Checkpoints
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.flow_control import timeout_us
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.replica.checkpoint import CheckpointCertificate, unsigned_certificate

STUCK = (
    "no linked peer has the handovers of the witnesses since this peer was last online. Stop it, "
    "and join with a new invitation from a present witness; keep your folder. Without a folder, "
    "restart with --checkpoint (checkpoint=), from `status` at a peer that you trust"
)

STUCK_US = 10_000_000
"""The silence after which a peer is stuck: longer than a full answer takes on a slow line."""


class _Wait(NamedTuple):
    """For how long a link has been asked while our latest seal and certificate have stood still."""

    position: tuple[int, int]
    first_us: int
    latest_us: int


class MissingHandovers(FinalityComponent):
    """Tracks the unanswered requests of a state sync, and holds the inviter's checkpoint."""

    def __init__(self, context: Context, *, peering: Peering, checkpoints: Checkpoints) -> None:
        super().__init__(context)
        self._peering = peering
        self._checkpoints = checkpoints
        self._waits = PerLink[_Wait | None](lambda _: None)
        self._fallback: CheckpointId | None = None
        self._warned_at: tuple[int, int] | None = None

    def on_request(self, link: Link) -> None:
        position, now_us, wait = self._position, self._outbox.now_us, self._waits[link]
        first_us = wait.first_us if wait and wait.position == position else now_us
        self._waits[link] = _Wait(position, first_us, now_us)

    def warn(self) -> None:
        """Report that the state sync is stuck, unless it has not moved since the last report."""
        if self._warned_at != self._position:
            self._warned_at = self._position
            self._outbox.put(Warn(STUCK, is_grave=True))

    @property
    def is_overdue(self) -> bool:
        """Whether some link has long been asked in vain."""
        links = self._peering.links.values()
        return any(self._silence_us(link) >= timeout_us(link, STUCK_US) for link in links)

    def _silence_us(self, link: Link) -> int:
        wait = self._waits[link]
        return wait.latest_us - wait.first_us if wait and wait.position == self._position else 0

    @property
    def _position(self) -> tuple[int, int]:
        return self._replica.sealed.number, self._checkpoints.latest.number

    # ---------------------------------------------------------------- the inviter's checkpoint

    def set_fallback(self, number: int, root: bytes) -> None:
        self._fallback = CheckpointId(number, root)

    @property
    def has_fallback(self) -> bool:
        """Whether there is an inviter's checkpoint beyond all that our store has."""
        return self._fallback is not None and self._fallback.number > max(self._position)

    def fallback_for(self, link: Link) -> CheckpointId | None:
        """Return the inviter's checkpoint, if a request to this link has had to be repeated."""
        return self._fallback if self.has_fallback and self._silence_us(link) > 0 else None

    def on_chain(self, chain: Iterable[CheckpointCertificate]) -> None:
        """Give up the fallback if the market has provably left our history. Installing it would
        silently replace final trades.
        """
        if self.has_fallback and any(map(self._contradicts_store, chain)):
            self._fallback = None

    def _contradicts_store(self, step: CheckpointCertificate) -> bool:
        retained = self._replica.checkpoints
        if not retained[0].number < step.number <= self._replica.sealed.number:
            return False
        if step._replace(votes=()) in map(unsigned_certificate, retained):
            return False
        signers = [kept for kept in retained if kept.number < step.number][-1].witnesses
        return step.is_certified(self._replica.genesis, signers)
