"""Fetches a backlog of seals as fast as the link allows, and buffers seals that arrive early.

``GetSeals(n)`` is answered with up to 16 seals after n. A peer that is far behind keeps several
such requests in flight on the link that last delivered seals. A seal can be verified only after its
predecessor is committed. Each link therefore has its own buffer, so that a forged seal cannot evict
a valid one.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.flow_control import (
    TRANSFER_TIMEOUT_US,
    Mark,
    Window,
    is_lost,
    round_trip_us,
    timeout_us,
)
from gossipbook.gossip.interface import LinkId
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.replica.replica import Replica

SEALS_AT_ONCE = 16

MAX_AHEAD = 256
"""How far beyond our latest seal number we request and buffer seals."""

MAX_BUFFERED_BYTES = 1_048_576

SOURCE_TIMEOUT_US = 250_000
"""If the link that supplies a backlog sends no batch for this long, plus two round trips, other
links are asked too. So a link that trickles seals cannot keep us below about 60 per second.
"""


class EarlySeal(NamedTuple):
    """A received seal and its certificate, still encoded and not yet verified."""

    data: bytes
    votes: bytes

    @property
    def size_bytes(self) -> int:
        return len(self.data) + len(self.votes)


@dataclass(eq=False, repr=False)
class _Requests:
    window: Window = field(default_factory=Window)
    # By the first seal of the expected reply.
    pending: dict[int, Mark] = field(default_factory=dict)
    answer_bytes: int = 1 << 30  # size of the latest reply; until the first, one request at a time


class SealFetching:
    """Pending requests for seals, and the buffers of seals that arrived out of order."""

    def __init__(
        self, *, replica: Replica, config: GossipConfig, outbox: Outbox, peering: Peering
    ) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._peering = peering
        self.source: Link | None = None
        """The link that most recently sent a full batch of seals."""
        self._answered_us = 0
        self._buffers: dict[LinkId, dict[int, EarlySeal]] = {}
        self._requests = PerLink(lambda _: _Requests())
        peering.link_lost_callbacks.append(self._on_link_lost)

    def add(self, link: Link, seals: dict[int, EarlySeal]) -> None:
        """Buffer the seals of one message, by number."""
        ours, now_us, requests = (
            self._replica.sealed.number,
            self._outbox.now_us,
            self._requests[link],
        )
        size_bytes = sum(seal.size_bytes for seal in seals.values())
        buffer = self._buffers.setdefault(link.id, {})
        buffer.update({n: seal for n, seal in seals.items() if ours < n <= ours + MAX_AHEAD})
        if (mark := requests.pending.pop(min(seals), None)) is not None:
            requests.window.deliver(link, mark, size_bytes, now_us)
            requests.answer_bytes = size_bytes
            is_full = len(seals) == SEALS_AT_ONCE or 2 * size_bytes > self._config.reply_bytes
            # A batch after a gap cannot be verified yet, and so shows nothing.
            if is_full and all(number in buffer for number in range(ours + 2, max(seals) + 1)):
                self.source, self._answered_us = link, now_us
        buffered_bytes = sum(seal.size_bytes for seal in buffer.values())
        while buffered_bytes > MAX_BUFFERED_BYTES:
            buffered_bytes -= buffer.pop(max(buffer)).size_bytes

    def take_next(self) -> tuple[Link, EarlySeal] | None:
        """Remove the next seal from a buffer that has it, and return (sender's link, seal)."""
        ours = self._replica.sealed.number
        for link_id, buffer in list(self._buffers.items()):
            for number in [number for number in buffer if number <= ours]:
                del buffer[number]
            if seal := buffer.pop(ours + 1, None):
                return self._peering.links[link_id], seal
            if not buffer:
                del self._buffers[link_id]
        return None

    def plan(self, link: Link, *, has_next: bool) -> Iterator[int]:
        """Plan the ``GetSeals`` requests to a peer that is ahead, and yield each one's ``number``
        field.

        ``has_next`` means that the next seal has arrived and awaits its entries. A link other than
        ``self.source`` is asked only for the next seal. If that link is far ahead, it is asked only
        after ``self.source`` has stopped answering.
        """
        ours, now_us, requests = (
            self._replica.sealed.number,
            self._outbox.now_us,
            self._requests[link],
        )
        self._expire(link)
        last = min(link.seal_number, ours + MAX_AHEAD - SEALS_AT_ONCE)
        if link is not self.source:
            quiet_us = now_us - self._answered_us
            is_flowing = self.source is not None and quiet_us < timeout_us(link, SOURCE_TIMEOUT_US)
            is_far = link.seal_number > ours + SEALS_AT_ONCE
            last = ours if is_flowing and is_far else min(last, ours + 1)
        buffer, number = self._buffers.get(link.id, {}), ours + 1 + has_next
        room_bytes = MAX_BUFFERED_BYTES // 2 - sum(seal.size_bytes for seal in buffer.values())
        while number <= last and (room_bytes > 0 or number == ours + 1):
            if number in buffer or any(0 <= number - n < SEALS_AT_ONCE for n in requests.pending):
                number += 1
            elif len(requests.pending) * requests.answer_bytes >= requests.window.size_bytes:
                return
            else:
                requests.pending[number] = requests.window.mark(now_us)
                yield number - 1

    def _expire(self, link: Link) -> None:
        """Drop the lost and timed-out ``GetSeals`` requests. If we are only a few seals behind, the
        timeout is one round trip, since consensus may be waiting for us.
        """
        ours, pending = self._replica.sealed.number, self._requests[link].pending
        is_far = link.seal_number > ours + SEALS_AT_ONCE
        wait_us = timeout_us(link, TRANSFER_TIMEOUT_US) if is_far else round_trip_us(link)
        for first, mark in list(pending.items()):
            if is_lost(link, mark.asked_us) or self._outbox.now_us >= mark.asked_us + wait_us:
                del pending[first]

    def _on_link_lost(self, link: Link) -> None:
        self._buffers.pop(link.id, None)
        if link is self.source:
            self.source = None
