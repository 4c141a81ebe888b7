"""State sync: decides which chunk of a checkpoint to request from which link, and when.

Each link has a window, and all share another, because the bottleneck may be the server's line or
ours. A link is asked for a chunk again only after its request is proven lost. If it is merely slow,
another link is asked as well. ``joining`` sends the requests.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from gossipbook.errors import ProtocolViolation
from gossipbook.gossip.events import SyncProgress
from gossipbook.gossip.flow_control import TRANSFER_TIMEOUT_US, Mark, Window, is_lost, timeout_us
from gossipbook.gossip.link import Link, PerLink
from gossipbook.identity import PeerId
from gossipbook.replica.checkpoint import CHUNK_BYTES, Checkpoint, Contents, Vouched, chunk_hash
from gossipbook.util.limits import TokenBucket, drop_oldest

MAX_FAILED_PEERS = 1_024


class _Request(NamedTuple):
    own: Mark
    shared: Mark


@dataclass(eq=False)
class _Source:
    """The requests to one link, by place."""

    budget: TokenBucket
    window: Window = field(default_factory=Window)
    pending: dict[int, _Request] = field(default_factory=dict)
    overdue: dict[int, _Request] = field(default_factory=dict)
    """These may still be answered, but count against no window."""


class ChunkDownload:
    """The download of one checkpoint. It inherits the chunks that it shares with ``before``."""

    def __init__(
        self,
        vouched: Vouched,
        contents: Contents,
        now_us: int,
        *,
        requests_per_s: int,
        before: "ChunkDownload | None" = None,
    ) -> None:
        self.vouched = vouched
        self.progress_us = now_us
        """When the latest new chunk arrived, or the download began."""
        self._contents = contents
        self._sizes = [
            min(CHUNK_BYTES, size - at)
            for size in contents.sizes
            for at in range(0, size, CHUNK_BYTES)
        ]
        known = {} if before is None else before._chunks
        self._chunks: dict[bytes, bytes] = {h: known[h] for h in contents.hashes if h in known}
        self._missing = {h: place for place, h in enumerate(contents.hashes) if h not in known}
        self._window = Window()
        self._failures: dict[PeerId, int] = {}  # in a row; a new link does not clear them
        # The server ignores requests beyond its budget, which pings and votes need as well.
        per_s = max(1, requests_per_s * 3 // 4)
        self._sources = PerLink(lambda _: _Source(TokenBucket(per_s)))

    @property
    def is_complete(self) -> bool:
        return not self._missing

    @property
    def progress(self) -> SyncProgress:
        chunks, contents = self._chunks, self._contents
        received_bytes = sum(len(chunks.get(h, b"")) for h in contents.hashes)
        return SyncProgress(self.vouched.number, received_bytes, sum(contents.sizes))

    def checkpoint(self) -> Checkpoint:
        """Return the complete checkpoint."""
        parts = self._contents.joined([self._chunks[h] for h in self._contents.hashes])
        return Checkpoint(self.vouched.number, self.vouched.witnesses, parts)

    def add(self, link: Link, place: int, data: bytes, now_us: int) -> None:
        """Keep a chunk. Raises ProtocolViolation for a false one."""
        hashes, source = self._contents.hashes, self._sources[link]
        if place >= len(hashes) or chunk_hash(data) != hashes[place]:
            raise ProtocolViolation(f"a false part of checkpoint {self.vouched.number}")
        if place in source.pending:
            self._failures.pop(link.peer_id, None)
        if request := source.pending.pop(place, None) or source.overdue.pop(place, None):
            source.window.deliver(link, request.own, len(data), now_us)
            self._window.deliver(link, request.shared, len(data), now_us)
        if self._missing.pop(hashes[place], None) is not None:
            self._chunks[hashes[place]] = data
            self.progress_us = now_us

    def plan(self, links: Sequence[Link], now_us: int) -> list[tuple[Link, int]]:
        """Return the requests to send now, as (link, place). ``links`` hold the checkpoint."""
        for link in links:
            self._expire(link, now_us)
        ordered = {place for link in links for place in self._sources[link].pending}
        least = min((self._failures.get(link.peer_id, 0) for link in links), default=0)
        best = [link for link in links if self._failures.get(link.peer_id, 0) == least]
        requests = []
        for link in sorted(best, key=self._rank):
            source = self._sources[link]
            for place in self._missing.values():
                if place in ordered or place in source.overdue:
                    continue
                if not self._may_ask(source, ordered, now_us):
                    break
                ordered.add(place)
                marks = source.window.mark(now_us), self._window.mark(now_us)
                source.pending[place] = _Request(*marks)
                requests.append((link, place))
        return requests

    def _rank(self, link: Link) -> tuple[bool, int]:
        """Links that have not been measured come first, then the fastest."""
        bytes_per_s = self._sources[link].window.bytes_per_s
        return bytes_per_s > 0, -bytes_per_s

    def _may_ask(self, source: _Source, ordered: set[int], now_us: int) -> bool:
        all_bytes = sum(self._sizes[place] for place in ordered)
        own_bytes = sum(self._sizes[place] for place in (*source.pending, *source.overdue))
        return (
            self._window.has_room(all_bytes, CHUNK_BYTES, now_us)
            and source.window.has_room(own_bytes, CHUNK_BYTES, now_us)
            and source.budget.take(1, now_us)
        )

    def _expire(self, link: Link, now_us: int) -> None:
        """Drop the link's lost requests, and release its overdue ones to other links."""
        source, late_us = self._sources[link], now_us - timeout_us(link, TRANSFER_TIMEOUT_US)
        for place, request in list(source.pending.items()):
            if request.own.asked_us <= late_us or is_lost(link, request.own.asked_us):
                source.overdue[place] = source.pending.pop(place)
                self._fail(link)
        for place, request in list(source.overdue.items()):
            if is_lost(link, request.own.asked_us):
                del source.overdue[place]
        if source.overdue and not source.pending and self.progress_us <= late_us:
            self._fail(link)  # it must not outrank links that can still be asked

    def _fail(self, link: Link) -> None:
        self._failures[link.peer_id] = self._failures.get(link.peer_id, 0) + 1
        drop_oldest(self._failures, MAX_FAILED_PEERS)
