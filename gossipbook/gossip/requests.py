"""Request planning: tracks the requests for entries that are in flight, and chooses the next ones.

Fetching a long log one chunk at a time would cost a round trip per chunk. Asking every link for all
of it would deliver each entry several times.

For example, a newcomer lacks all 10,000 entries of a log, which three links claim to hold. It asks
them for different ranges, and asks for the next range whenever one has arrived.

For each author, a few chunks are requested from different links. Each request has a deadline, and
stays within the length that its link claims to hold. This module only plans; ``fetching`` sends the
requests.

A log whose links are all busy is tried again shortly. With thousands of logs that would take
quadratic time, so many logs wait in a *queue* at each link that claims them, of which only the
front is tried. A liar's invented logs thus delay no other link.

A late response may be queued on a slow line, which a duplicate would only congest further. So a
request is repeated only when it is proven lost or overdue, unless it is *small*
(``Requests.is_small``) and consensus waits for it.
"""

from collections.abc import Callable, Container
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import NamedTuple

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.flow_control import Mark
from gossipbook.log.ids import LogId
from gossipbook.randomness import SeededRandom

_NEVER_US = 1 << 62

WHOLE_LOG = 1 << 62
"""A length or count that no log reaches."""

BUSY_US = 100_000
"""The delay before missing entries are requested again when all suitable links are busy. A link is
busy if it has the maximum number of requests in flight.
"""

NEXT_CHUNK_US = 10_000
"""The delay before the queues are served again, if a link's window has taken a whole chunk."""

MAX_POLLED_LOGS = 32
"""If more logs than this are due at once, those that find their links busy are queued."""

PROBE_ENTRIES = 16
"""The number of entries in the first request for an author's log, when the size of that author's
entries is still unknown. Later requests estimate the size from this many recent entries.
"""

SMALL_BYTES = 4_096
"""The maximum size of a small response, which takes a quarter of a second at 16 kB/s."""


class Range(NamedTuple):
    """A request in flight: the entries [first, end) of one author, from one link."""

    link: LinkId
    first: int
    end: int
    deadline_us: int
    mark: Mark = Mark(0, 0)
    entry_bytes: int = 0
    """The expected size of one entry."""
    is_probe: bool = False
    """Whether this is a request for ``PROBE_ENTRIES`` entries whose size is only a guess."""
    received_end: int = 0
    """The entries [first, received_end) have been received, and await verification."""

    @property
    def size_bytes(self) -> int:
        """The expected size of the response."""
        return (self.end - self.first) * self.entry_bytes


class Offer(NamedTuple):
    """How many of an author's entries a link's flow control window allows us to request."""

    max_entries: int = WHOLE_LOG
    entry_bytes: int = 0
    mark: Mark = Mark(0, 0)
    is_guess: bool = False
    """Whether ``entry_bytes`` is a guess, because we hold no entry of the author."""


class _Source(NamedTuple):
    """A link that can be asked for an author's entries, up to the length ``end``."""

    link: LinkId
    end: int
    offer: Offer


@dataclass(eq=False, repr=False)
class Requests:
    """The gaps in all logs, and the requests in flight to fill them."""

    _config: GossipConfig
    _random: SeededRandom
    _due_us: dict[LogId, int] = field(default_factory=dict)  # by author: when to request
    _wanted: dict[LogId, int] = field(default_factory=dict)  # by author: the target length
    in_flight: dict[LogId, list[Range]] = field(default_factory=dict)
    _queues: dict[LinkId, dict[LogId, None]] = field(default_factory=dict)
    _queues_due_us: int = _NEVER_US  # when the queues are served next
    _link_load: dict[LinkId, int] = field(default_factory=dict)  # entries in flight
    _answered_us: dict[LinkId, int] = field(default_factory=dict)  # time of the latest response
    _expiry_us: int = _NEVER_US  # a lower bound on the earliest deadline
    wake_us: int | None = None
    """When ``expired`` and ``plan`` should be called next; may be early, never late."""

    def want(self, author: LogId, due_us: int, length: int = WHOLE_LOG) -> None:
        """Schedule a request for the author's log up to ``length``, at ``due_us`` at the latest."""
        scheduled_us = self._due_us.get(author)
        if length > self._wanted.get(author, 0):
            self._wanted[author] = length
        if scheduled_us is None or due_us < scheduled_us:
            self._due_us[author] = due_us
            if self.wake_us is None or due_us < self.wake_us:
                self.wake_us = due_us

    def on_log_extended(self, author: LogId, length: int) -> bool:
        """Cancel the scheduled request if the log has reached the wanted length. Return whether
        ``wake_us`` may have changed.
        """
        if length < self._wanted.get(author, WHOLE_LOG) or author in self.in_flight:
            return False
        due_us = self._due_us.pop(author)
        del self._wanted[author]
        if due_us != self.wake_us:
            return False
        self._set_wake()
        return True

    def _set_wake(self) -> None:
        due_us = min(self._due_us.values(), default=_NEVER_US)
        wake_us = min(due_us, self._expiry_us, self._queues_due_us)
        self.wake_us = None if wake_us == _NEVER_US else wake_us

    @property
    def authors(self) -> list[LogId]:
        """The authors with missing entries, whether requested yet or not."""
        authors: dict[LogId, object] = {**self._due_us, **self.in_flight}
        for queue in self._queues.values():
            authors.update(queue)
        return list(authors)

    def has_queue(self, link: LinkId) -> bool:
        """Return whether logs are queued until the link has room for a request."""
        return bool(self._queues.get(link))

    def dequeue(self, link: LinkId, now_us: int, *, keep: Container[LogId] = ()) -> None:
        """Plan the logs in a link's queue anew, because it now claims only those in ``keep``."""
        for author in [author for author in self._queues.get(link, ()) if author not in keep]:
            self._leave_queues(author)
            self.want(author, now_us)

    def requested_bytes(self) -> dict[LinkId, int]:
        """Return the expected number of bytes in flight on each link."""
        sizes: dict[LinkId, int] = {}
        for request in chain.from_iterable(self.in_flight.values()):
            sizes[request.link] = sizes.get(request.link, 0) + request.size_bytes
        return sizes

    def is_small(self, request: Range) -> bool:
        """Return whether the response is so small that even a slow line delivers it at once, and
        that receiving it twice costs little.
        """
        is_few = request.end - request.first <= self._config.quick_fetch_entries
        return is_few and request.size_bytes <= SMALL_BYTES and not request.is_probe

    def expired(
        self, now_us: int, may_arrive: Callable[[LogId, Range], bool] = lambda *_: False
    ) -> list[tuple[LogId, LinkId]]:
        """Drop the requests that have timed out, and return (author, link) for each. If
        ``may_arrive`` returns True for a request, that request gets more time instead.
        """
        if now_us < self._expiry_us:
            return []
        for author, ranges in self.in_flight.items():
            for at, request in enumerate(ranges):
                if self._deadline_us(request) <= now_us and may_arrive(author, request):
                    ranges[at] = request._replace(deadline_us=now_us + BUSY_US)
        late = [
            (author, request.link)
            for author, ranges in self.in_flight.items()
            for request in ranges
            if self._deadline_us(request) <= now_us
        ]
        for author in dict.fromkeys([author for author, _ in late]):
            self._keep(author, lambda request: self._deadline_us(request) > now_us)
            self.want(author, now_us)
        return late

    def _deadline_us(self, request: Range) -> int:
        """Return a request's effective deadline. While its response awaits verification, perhaps
        behind others, each response on the link extends the deadline.
        """
        if request.received_end <= request.first:
            return request.deadline_us
        extended_us = self._answered_us[request.link] + self._config.fetch_timeout_us
        return max(request.deadline_us, extended_us)

    def received(self, author: LogId, link: LinkId, first: int, end: int, now_us: int) -> None:
        """Record that the entries [first, end) were received on ``link``. Call ``arrived`` once
        they are verified.
        """
        ranges = self.in_flight.get(author, [])
        for at, request in enumerate(ranges):
            expected = max(request.first, request.received_end)
            if request.link == link and first <= expected < min(end, request.end):
                ranges[at] = request._replace(received_end=end)
                self._answered_us[link] = now_us

    def arrived(self, author: LogId, link: LinkId, first: int, end: int, now_us: int) -> bool:
        """Record that the entries [first, end) arrived on ``link``. Return whether any of the
        entries had been requested from that link.
        """
        before = self.in_flight.get(author)
        if before is None:
            return False
        after = [
            request._replace(first=min(end, request.end))
            if request.link == link and first <= request.first < end
            else request
            for request in before
        ]
        arrived_count = sum(new.first - old.first for old, new in zip(before, after, strict=True))
        self._link_load[link] = self._link_load.get(link, 0) - arrived_count
        kept = [request for request in after if request.first < request.end]
        if kept:
            self.in_flight[author] = kept
        else:
            del self.in_flight[author]
        if after != before:
            self._answered_us[link] = now_us
        # The rest of a request that was answered in part has its original deadline again.
        expiry_us = min(map(self._deadline_us, kept), default=_NEVER_US)
        if expiry_us < self._expiry_us:
            self._expiry_us = expiry_us
            self._set_wake()
        return after != before

    def drop_overdue(self, author: LogId, is_overdue: Callable[[Range], bool]) -> None:
        """Drop the author's small, overdue requests before their deadline, to retry them."""
        if author in self.in_flight:
            self._keep(author, lambda request: not (self.is_small(request) and is_overdue(request)))

    def on_unavailable(self, author: LogId, link: LinkId) -> None:
        """Drop the requests for an author's entries that the link turns out not to hold."""
        if author in self.in_flight:
            self._keep(author, lambda request: request.link != link)

    def remove_link(self, link: LinkId, now_us: int) -> None:
        orphaned = [
            author
            for author, ranges in self.in_flight.items()
            if any(request.link == link for request in ranges)
        ]
        for author in orphaned:
            self._keep(author, lambda request: request.link != link)
            self.want(author, now_us)
        self.dequeue(link, now_us)
        self._queues.pop(link, None)
        self._link_load.pop(link, None)
        self._answered_us.pop(link, None)

    def plan(
        self,
        now_us: int,
        *,
        have: Callable[[LogId], int],
        claims: Callable[[LogId], list[tuple[LinkId, int]]],
        next_missing: Callable[[LogId, int], int],
        timeout_us: Callable[[LinkId], int],
        offer: Callable[[LinkId, LogId, int], Offer] = lambda *_: Offer(),
    ) -> dict[LinkId, list[tuple[LogId, int, int]]]:
        """Return the requests to send now, as (author, first, count) by link.

        - ``have``: the local length of a log.
        - ``claims``: the links that claim a longer log, with their lengths.
        - ``next_missing``: skips entries that arrived early and wait for their predecessors, which
          would otherwise be fetched again in a tight loop.
        - ``timeout_us``: the timeout of a request to a link.
        - ``offer``: how many entries fit a link's window, given its bytes in flight.
        """
        planned: dict[LinkId, list[tuple[LogId, int, int]]] = {}
        room: dict[LinkId, int] = {}  # entries that this plan may still request from each link
        config = self._config
        requested_bytes = self.requested_bytes()

        def sources_from(
            first: int, author: LogId, claimed: list[tuple[LinkId, int]]
        ) -> list[_Source]:
            """Return the links that claim the entry ``first``, and have room for a request."""
            sources = []
            for link, end in claimed:
                if end <= first:
                    continue
                if link not in room:
                    room[link] = self._room(link)
                if room[link] <= 0:
                    continue
                offered = offer(link, author, requested_bytes.get(link, 0))
                if offered.max_entries > 0:
                    sources.append(_Source(link, end, offered))
            return sources

        def request_log(author: LogId) -> list[LinkId]:
            """Plan the requests for one log. Return the busy links for which the rest must wait."""
            ranges = self.in_flight.get(author, [])
            claimed = claims(author)
            first = have(author)
            while len(ranges) < config.fetches_per_author:
                first = _first_to_request(ranges, first, partial(next_missing, author))
                sources = sources_from(first, author, claimed)
                if not sources:
                    return [link for link, end in claimed if end > first]
                link, end, offered = self._random.choice(sources)
                count = min(end - first, room[link], _gap(ranges, first), offered.max_entries)
                request = Range(
                    link=link,
                    first=first,
                    end=first + count,
                    deadline_us=now_us + timeout_us(link),
                    mark=offered.mark,
                    entry_bytes=offered.entry_bytes,
                    is_probe=offered.is_guess and count == PROBE_ENTRIES,
                )
                requested_bytes[link] = requested_bytes.get(link, 0) + request.size_bytes
                room[link] -= count
                self._link_load[link] = self._link_load.get(link, 0) + count
                planned.setdefault(link, []).append((author, first, count))
                ranges.append(request)
                self.in_flight[author] = ranges
            return []  # rescheduled when a request completes or expires

        if now_us >= self._queues_due_us:
            self._serve_queues(request_log, now_us)
        self._serve_due(request_log, now_us)
        if self._queues and any(room[link] <= 0 for link in planned):
            self._queues_due_us = min(self._queues_due_us, now_us + NEXT_CHUNK_US)
        in_flight = chain.from_iterable(self.in_flight.values())
        self._expiry_us = min(map(self._deadline_us, in_flight), default=_NEVER_US)
        self._set_wake()
        return planned

    def _serve_due(self, request_log: Callable[[LogId], list[LinkId]], now_us: int) -> None:
        authors = [author for author, due_us in self._due_us.items() if due_us <= now_us]
        for author in authors:
            busy_links = request_log(author)
            if busy_links and (len(authors) <= MAX_POLLED_LOGS or author in self.in_flight):
                self._due_us[author] = now_us + BUSY_US
                continue
            del self._due_us[author]
            del self._wanted[author]
            for link in busy_links:
                self._queues.setdefault(link, {})[author] = None
                self._queues_due_us = min(self._queues_due_us, now_us + BUSY_US)

    def _serve_queues(self, request_log: Callable[[LogId], list[LinkId]], now_us: int) -> None:
        for link, queue in self._queues.items():
            for author in list(queue):
                busy_links = request_log(author)
                if link in busy_links and author not in self.in_flight:
                    break  # it has no room for the others either
                self._leave_queues(author)
                if busy_links:
                    self.want(author, now_us + BUSY_US)
        self._queues = {link: queue for link, queue in self._queues.items() if queue}
        self._queues_due_us = now_us + BUSY_US if self._queues else _NEVER_US

    def _leave_queues(self, author: LogId) -> None:
        for queue in self._queues.values():
            queue.pop(author, None)

    def _room(self, link: LinkId) -> int:
        """Return how many entries to request from a link at once: ``chunk_entries``, or fewer if
        the link already has many entries in flight.
        """
        config = self._config
        limit = config.chunk_entries * config.fetches_per_link
        return min(config.chunk_entries, limit - self._link_load.get(link, 0))

    def _keep(self, author: LogId, keep: Callable[[Range], bool]) -> None:
        before = self.in_flight[author]
        kept = [request for request in before if keep(request)]
        if kept:
            self.in_flight[author] = kept
        else:
            del self.in_flight[author]
        for request in before:
            if request not in kept:
                self._link_load[request.link] -= request.end - request.first


def _first_to_request(ranges: list[Range], first: int, next_missing: Callable[[int], int]) -> int:
    """Return the lowest sequence number from ``first`` on that is not requested or received."""
    while True:
        after = next_missing(_after(ranges, first))
        if after == first:
            return first
        first = after


def _after(ranges: list[Range], first: int) -> int:
    """Return the lowest sequence number from ``first`` on that has not been requested."""
    for request in sorted(ranges, key=lambda request: request.first):
        if request.first <= first < request.end:
            first = request.end
    return first


def _gap(ranges: list[Range], first: int) -> int:
    """Return how many consecutive entries, starting at ``first``, have not been requested."""
    gaps = [request.first - first for request in ranges if request.first > first]
    return min(gaps, default=WHOLE_LOG)
