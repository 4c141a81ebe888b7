"""State sync: decides which chunk of a checkpoint to request from which link, and when.

Each link has its own window, and all links share another, because the bottleneck may be the
server's line or ours. A request is repeated on the same link only after it is proven lost. If it is
merely slow, it is also sent to another link. ``state_sync`` sends the requests.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from gossipbook.errors import ProtocolViolation
from gossipbook.gossip.framework.witness_events import SyncProgress
from gossipbook.gossip.overlay.flow_control import (
    Mark,
    Window,
    is_bypassed,
    is_lost,
    response_timeout_us,
)
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.identity import PeerId
from gossipbook.replica.checkpoint import (
    CHUNK_BYTES,
    Checkpoint,
    CheckpointCertificate,
    Contents,
    chunk_hash,
)
from gossipbook.util.limits import TokenBucket, drop_oldest

MAX_FAILED_PEERS = 1_024


class _Request(NamedTuple):
    """The state of the link's own window, and of the shared one, when a chunk was requested."""

    own: Mark
    shared: Mark


@dataclass(eq=False, repr=False)
class _Source:
    """The chunk requests that are outstanding on one link, by chunk index."""

    budget: TokenBucket
    window: Window = field(default_factory=Window)
    pending: dict[int, _Request] = field(default_factory=dict)
    overdue: dict[int, _Request] = field(default_factory=dict)
    """The requests that have timed out. A late answer is still accepted, but the chunks may now be
    requested from other links.
    """


class ChunkDownload:
    """The download of one checkpoint in chunks. It reuses identical chunks from ``before``, the
    download of an earlier checkpoint.
    """

    def __init__(
        self,
        certificate: CheckpointCertificate,
        contents: Contents,
        now_us: int,
        *,
        requests_per_s: int,
        before: ChunkDownload | None = None,
    ) -> None:
        self.certificate = certificate
        self.progress_us = now_us
        """When the latest new chunk arrived, or the download began."""
        self._contents = contents
        self._sizes = [
            min(CHUNK_BYTES, size - at)
            for size in contents.sizes
            for at in range(0, size, CHUNK_BYTES)
        ]
        known = {} if before is None else before._chunks
        self._chunks: dict[bytes, bytes] = {}  # by hash
        self._missing: dict[bytes, int] = {}  # the index of each hash
        for index, digest in enumerate(contents.hashes):
            if digest in known:
                self._chunks[digest] = known[digest]
            else:
                self._missing[digest] = index
        self._window = Window()
        self._failures: dict[PeerId, int] = {}  # consecutive; kept across reconnects
        # The server ignores requests beyond its rate limit, which pings and votes share.
        per_s = max(1, requests_per_s * 3 // 4)
        self._sources = PerLink(lambda _: _Source(TokenBucket(per_s)))

    @property
    def is_complete(self) -> bool:
        return not self._missing

    @property
    def progress(self) -> SyncProgress:
        chunks, contents = self._chunks, self._contents
        received_bytes = sum(len(chunks.get(digest, b"")) for digest in contents.hashes)
        return SyncProgress(self.certificate.number, received_bytes, sum(contents.sizes))

    def checkpoint(self) -> Checkpoint:
        """Return the complete checkpoint."""
        parts = self._contents.joined([self._chunks[digest] for digest in self._contents.hashes])
        return Checkpoint(self.certificate.number, self.certificate.witnesses, parts)

    def add(self, link: Link, index: int, data: bytes, now_us: int) -> None:
        """Verify and store a chunk. Raises ProtocolViolation if its index or hash is wrong."""
        hashes, source = self._contents.hashes, self._sources[link]
        if index >= len(hashes) or chunk_hash(data) != hashes[index]:
            raise ProtocolViolation(
                f"it sent an invalid chunk of checkpoint {self.certificate.number}"
            )
        if index in source.pending:
            self._failures.pop(link.peer_id, None)
        request = source.pending.pop(index, None) or source.overdue.pop(index, None)
        if request is not None:
            source.window.deliver(link, request.own, len(data), now_us)
            self._window.deliver(link, request.shared, len(data), now_us)
        if self._missing.pop(hashes[index], None) is not None:
            self._chunks[hashes[index]] = data
            self.progress_us = now_us

    def plan(self, links: Sequence[Link], now_us: int) -> list[tuple[Link, int]]:
        """Return the requests to send now, as (link, index). All ``links`` hold the checkpoint."""
        for link in links:
            self._expire(link, links, now_us)
        requested = {index for link in links for index in self._sources[link].pending}
        least = min((self._failures.get(link.peer_id, 0) for link in links), default=0)
        best = [link for link in links if self._failures.get(link.peer_id, 0) == least]
        requests = []
        for link in sorted(best, key=self._rank):
            source = self._sources[link]
            for index in self._missing.values():
                if index in requested or index in source.overdue:
                    continue
                if not self._has_room(source, requested, now_us):
                    break
                requested.add(index)
                source.pending[index] = _Request(
                    own=source.window.mark(now_us), shared=self._window.mark(now_us)
                )
                link.expect_frame(self._sizes[index], now_us)
                requests.append((link, index))
        return requests

    def _rank(self, link: Link) -> tuple[bool, int]:
        """Return a link's sort key. Links whose delivery rate has not been measured come first. The
        other links follow, fastest first.
        """
        bytes_per_s = self._sources[link].window.bytes_per_s
        return bytes_per_s > 0, -bytes_per_s

    def _has_room(self, source: _Source, requested: set[int], now_us: int) -> bool:
        all_bytes = sum(self._sizes[index] for index in requested)
        own_bytes = sum(self._sizes[index] for index in (*source.pending, *source.overdue))
        return (
            self._window.has_room(all_bytes, CHUNK_BYTES, now_us)
            and source.window.has_room(own_bytes, CHUNK_BYTES, now_us)
            and source.budget.take(1, now_us)
        )

    def _expire(self, link: Link, links: Sequence[Link], now_us: int) -> None:
        """Drop the link's lost requests. Allow the chunks of its overdue requests to be requested
        from other links.
        """
        source = self._sources[link]
        late_us = now_us - response_timeout_us(link, links, now_us)
        is_given_up = is_bypassed(link, links, now_us)
        for index, request in list(source.pending.items()):
            asked_us = request.own.asked_us
            if is_given_up or asked_us <= late_us or is_lost(link, asked_us):
                source.overdue[index] = source.pending.pop(index)
                self._fail(link)
        for index, request in list(source.overdue.items()):
            if is_lost(link, request.own.asked_us):
                del source.overdue[index]
        if source.overdue and not source.pending and self.progress_us <= late_us:
            self._fail(link)  # rank it below the links that can still take requests

    def _fail(self, link: Link) -> None:
        self._failures[link.peer_id] = self._failures.get(link.peer_id, 0) + 1
        drop_oldest(self._failures, MAX_FAILED_PEERS)
