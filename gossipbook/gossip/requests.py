"""The requests for entries that are under way, and what to ask for next.

Per author a few chunks are on order from different links, each with a deadline, and never beyond
what that link claims to hold. This file only decides; ``fetching`` sends.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import NamedTuple

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.flow_control import Mark
from gossipbook.gossip.interface import LinkId
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom

_NEVER_US = 1 << 62

WHOLE_LOG = 1 << 62

BUSY_US = 100_000
"""When to look again, if every link that could be asked has enough to do."""


class Range(NamedTuple):
    """Entries on order from one link."""

    link: LinkId
    first: int
    end: int
    deadline_us: int
    mark: Mark = Mark(0, 0)
    entry_bytes: int = 0
    """The expected size of one entry."""


class Offer(NamedTuple):
    """The most entries of an author that a link's window has room for."""

    most: int = WHOLE_LOG
    entry_bytes: int = 0
    mark: Mark = Mark(0, 0)


@dataclass(eq=False, repr=False)
class Requests:
    """The gaps of all logs, and what is on order to fill them."""

    _config: GossipConfig
    _random: SeededRandom
    _due_us: dict[PeerId, int] = field(default_factory=dict)  # authors with a gap: when to ask
    _wanted: dict[PeerId, int] = field(default_factory=dict)  # of these, how much of the log
    on_order: dict[PeerId, list[Range]] = field(default_factory=dict)
    _link_load: dict[LinkId, int] = field(default_factory=dict)  # entries on order
    _answered_us: dict[LinkId, int] = field(default_factory=dict)  # when something on order came
    _expiry_us: int = _NEVER_US  # of the earliest request; may be early
    wake_us: int | None = None
    """When ``expired`` and ``plan`` should be called next; may be early, never late."""

    def want(self, author: PeerId, due_us: int, length: int = WHOLE_LOG) -> None:
        """A link holds so much of ``author``; ask at ``due_us`` if it did not come."""
        known = self._due_us.get(author)
        if length > self._wanted.get(author, 0):
            self._wanted[author] = length
        if known is None or due_us < known:
            self._due_us[author] = due_us
            if self.wake_us is None or due_us < self.wake_us:
                self.wake_us = due_us

    def reached(self, author: PeerId, length: int) -> bool:
        """So much of the log is here. If no more is wanted, nobody need be asked; returns whether
        ``wake_us`` has changed."""
        if length < self._wanted.get(author, WHOLE_LOG) or author in self.on_order:
            return False
        due_us = self._due_us.pop(author)
        del self._wanted[author]
        if due_us != self.wake_us:
            return False
        self._set_wake()
        return True

    def _set_wake(self) -> None:
        wake_us = min(min(self._due_us.values(), default=_NEVER_US), self._expiry_us)
        self.wake_us = None if wake_us == _NEVER_US else wake_us

    @property
    def authors(self) -> list[PeerId]:
        """Those of whom something is missing, on order or not."""
        return list(self._due_us | self.on_order)

    def ordered_bytes(self) -> dict[LinkId, int]:
        """Return the expected size of what is on order from each link."""
        sizes: dict[LinkId, int] = {}
        for request in chain.from_iterable(self.on_order.values()):
            size_bytes = (request.end - request.first) * request.entry_bytes
            sizes[request.link] = sizes.get(request.link, 0) + size_bytes
        return sizes

    def expired(
        self, now_us: int, may_arrive: Callable[[Range], bool] = lambda _: False
    ) -> list[tuple[PeerId, LinkId]]:
        """Drop the requests that were not answered in time, and return author and link of each.
        Those that still ``may_arrive`` get more time."""
        if now_us < self._expiry_us:
            return []
        for ranges in self.on_order.values():
            for at, request in enumerate(ranges):
                if self._deadline_us(request) <= now_us and may_arrive(request):
                    ranges[at] = request._replace(deadline_us=now_us + BUSY_US)
        late = [
            (author, request.link)
            for author, ranges in self.on_order.items()
            for request in ranges
            if self._deadline_us(request) <= now_us
        ]
        for author in dict.fromkeys([author for author, _ in late]):
            self._keep(author, lambda request: self._deadline_us(request) > now_us)
            self.want(author, now_us)
        return late

    def _deadline_us(self, request: Range) -> int:
        """A request waits its turn behind others to the same link: as long as answers come over
        it, nothing is asked again behind its own first copy. A short queue excuses nothing."""
        answered_us = self._answered_us.get(request.link)
        is_short = self._link_load.get(request.link, 0) <= self._config.quick_fetch_entries
        if answered_us is None or is_short:
            return request.deadline_us
        return max(request.deadline_us, answered_us + self._config.fetch_timeout_us)

    def arrived(self, author: PeerId, link: LinkId, first: int, end: int, now_us: int) -> bool:
        """Entries [first, end) came over ``link``: what they cover is no longer on order.

        Returns whether any of it was.
        """
        before = self.on_order.get(author)
        if before is None:
            return False
        after = [
            request._replace(first=min(end, request.end))
            if request.link == link and first <= request.first < end
            else request
            for request in before
        ]
        self._link_load[link] = self._link_load.get(link, 0) - sum(
            new.first - old.first for old, new in zip(before, after, strict=True)
        )
        kept = [request for request in after if request.first < request.end]
        if kept:
            self.on_order[author] = kept
        else:
            del self.on_order[author]
        if after != before:
            self._answered_us[link] = now_us
        return after != before

    def drop_overdue(self, author: PeerId, is_overdue: Callable[[Range], bool]) -> None:
        """Forget some requests before their deadline, so that they can be made again."""
        if author in self.on_order:
            self._keep(author, lambda request: not is_overdue(request))

    def refused(self, author: PeerId, link: LinkId) -> None:
        """The link does not hold what it was asked for."""
        if author in self.on_order:
            self._keep(author, lambda request: request.link != link)

    def forget_link(self, link: LinkId, now_us: int) -> None:
        orphaned = [
            author
            for author, ranges in self.on_order.items()
            if any(request.link == link for request in ranges)
        ]
        for author in orphaned:
            self._keep(author, lambda request: request.link != link)
            self.want(author, now_us)
        self._link_load.pop(link, None)
        self._answered_us.pop(link, None)

    def plan(
        self,
        now_us: int,
        *,
        have: Callable[[PeerId], int],
        claims: Callable[[PeerId], list[tuple[LinkId, int]]],
        next_missing: Callable[[PeerId, int], int],
        patience_us: Callable[[LinkId, int], int],
        offer: Callable[[LinkId, PeerId, int], Offer] = lambda *_: Offer(),
    ) -> dict[LinkId, list[tuple[PeerId, int, int]]]:
        """The requests to send now: (author, first, count) by link.

        ``have`` tells how far our own log reaches, ``claims`` which links claim more, and how far.
        ``next_missing`` skips what came early and waits for its ancestors: asked for again, it
        would only come again, at the speed of the link. ``patience_us`` tells how long to wait for
        so many entries from a link, and ``offer`` how many fit beside the bytes on order from it.
        """
        asks: dict[LinkId, list[tuple[PeerId, int, int]]] = {}
        room: dict[LinkId, int] = {}  # entries that may still be asked of a link in this plan
        config, ordered_bytes = self._config, self.ordered_bytes()
        for author in [author for author, due in self._due_us.items() if due <= now_us]:
            ranges = self.on_order.get(author, [])
            claimed = claims(author)
            first = have(author)
            while len(ranges) < config.fetches_per_author:
                first = _first_to_ask(ranges, first, partial(next_missing, author))
                able = [
                    (link, end, offered)
                    for link, end in claimed
                    if end > first
                    and room.setdefault(link, self._room(link)) > 0
                    and (offered := offer(link, author, ordered_bytes.get(link, 0))).most > 0
                ]
                if not able:
                    break
                link, end, (most, entry_bytes, mark) = self._random.choice(able)
                count = min(end - first, room[link], _gap(ranges, first), most)
                ordered_bytes[link] = ordered_bytes.get(link, 0) + count * entry_bytes
                room[link] -= count
                self._link_load[link] = self._link_load.get(link, 0) + count
                asks.setdefault(link, []).append((author, first, count))
                deadline_us = now_us + patience_us(link, count)
                ranges.append(Range(link, first, first + count, deadline_us, mark, entry_bytes))
                self.on_order[author] = ranges
            if len(ranges) >= config.fetches_per_author or all(end <= first for _, end in claimed):
                del self._due_us[author]  # comes back when something arrives or expires
                del self._wanted[author]
            else:
                self._due_us[author] = now_us + BUSY_US  # every link is busy
        on_order = chain.from_iterable(self.on_order.values())
        self._expiry_us = min(map(self._deadline_us, on_order), default=_NEVER_US)
        self._set_wake()
        return asks

    def _room(self, link: LinkId) -> int:
        """The number of entries to ask of a link at once: a chunk, if it is not too busy."""
        config = self._config
        limit = config.chunk_entries * config.fetches_per_link
        return min(config.chunk_entries, limit - self._link_load.get(link, 0))

    def _keep(self, author: PeerId, keep: Callable[[Range], bool]) -> None:
        before = self.on_order[author]
        kept = [request for request in before if keep(request)]
        if kept:
            self.on_order[author] = kept
        else:
            del self.on_order[author]
        for request in before:
            if request not in kept:
                self._link_load[request.link] -= request.end - request.first


def _first_to_ask(ranges: list[Range], first: int, next_missing: Callable[[int], int]) -> int:
    """The first seq at or after ``first`` that is neither on order nor here already."""
    while True:
        after = next_missing(_after(ranges, first))
        if after == first:
            return first
        first = after


def _after(ranges: list[Range], first: int) -> int:
    """The first seq at or after ``first`` that is not on order."""
    for request in sorted(ranges, key=lambda request: request.first):
        if request.first <= first < request.end:
            first = request.end
    return first


def _gap(ranges: list[Range], first: int) -> int:
    """The number of seqs from ``first`` on that are not on order."""
    gaps = [request.first - first for request in ranges if request.first > first]
    return min(gaps, default=1 << 62)
