"""Reads a market's segments and its live engine as one history, of which nothing is final."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import wraps
from itertools import chain
from operator import attrgetter
from typing import Concatenate, ParamSpec, TypeVar

from gossipbook.book.events import Event, Fill, OrderStatus, Trade
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.reports import CommandRecord
from gossipbook.genesis import Market
from gossipbook.genesis.timestamps import time_at
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.replica.final_position import unpack_position
from gossipbook.replica.market import NEVER, CorruptHistory, MarketReplica, events_of
from gossipbook.replica.packed.segment import OwnExcerpt, Segment
from gossipbook.replica.packed.segments import Segments
from gossipbook.util.limits import drop_oldest

P = ParamSpec("P")
T = TypeVar("T")

Repair = Callable[[MarketReplica, Exception], None]
"""Rebuilds a market from the logs, after this error."""

LEAST_DECODED = 3
"""The number of decoded segments that are kept even if a large book makes them exceed the limit."""

REMEMBERED_ANSWERS = 64
"""The most statuses, and the most outcomes, that a segment keeps once they have been read. Polling
a list of old orders then decodes nothing.
"""


class DecodedSegments:
    """The segments that a replica has decoded last, with up to ``limit`` positions in all."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._engines: dict[Segment, MatchingEngine] = {}  # in the order of use
        self._size = 0

    def engine_of(self, segment: Segment, market: Market) -> MatchingEngine:
        engine = self._engines.pop(segment, None)
        if engine is None:
            engine = segment.decode(market)
            self._size += engine.position
        while len(self._engines) >= LEAST_DECODED and self._size > self._limit:
            self._size -= self._engines.pop(next(iter(self._engines))).position
        self._engines[segment] = engine
        return engine


def _repairing(
    read: Callable[Concatenate["PackedReads", P], T],
) -> Callable[Concatenate["PackedReads", P], T]:
    """Make a read repair the market if it finds a segment corrupt, and then try again."""

    @wraps(read)
    def repairing(reads: "PackedReads", /, *arguments: P.args, **options: P.kwargs) -> T:
        try:
            return read(reads, *arguments, **options)
        except CorruptHistory as error:
            reads.repair(error)
            return read(reads, *arguments, **options)

    return repairing


class PackedReads:
    """The ``RetainedHistory`` of a market with these ``segments``, which a replay replaces."""

    pruned_count = 0

    def __init__(
        self, live: MarketReplica, segments: Segments, decoded: DecodedSegments, repair: Repair
    ) -> None:
        self.segments = segments
        self._live = live
        self._decoded = decoded
        self._repair = repair

    def repair(self, error: CorruptHistory) -> None:
        self._repair(self._live, error)

    @_repairing
    def events_from(self, start: int, built: Mapping[Segment, list[Event]]) -> list[Event]:
        """Return the events of the commands from this index on. ``built`` has those of some
        segments that lie wholly after it.
        """
        events: list[Event] = []
        for segment in self.segments.all:
            events += built.get(segment) or self.events(max(start, segment.start), segment.end)
        return events + self.events(max(start, self.segments.command_count), NEVER)

    def events(self, start: int, end: int) -> list[Event]:
        """Return the events of the commands in ``range(start, end)``. Raises CorruptHistory."""
        events: list[Event] = []
        segments = self.segments.all
        for segment in segments[bisect_right(segments, start, key=attrgetter("end")) :]:
            if max(start, segment.start) >= end:
                break
            engine = segment.decode(self.segments.market)
            events += _events_in(engine, start - segment.start, end - segment.start)
        packed_count = self.segments.command_count
        return events + _events_in(self._live.engine, start - packed_count, end - packed_count)

    @_repairing
    def commands(self, *, final: bool = False) -> list[CommandRecord]:
        if final:
            return []
        older = (segment.decode(self.segments.market) for segment in self.segments.all)
        engines = chain(older, [self._live.engine])
        return [record for engine in engines for record in engine.commands(engine.first_position)]

    @_repairing
    def outcome(self, key: Key) -> Event | None:
        segment = self.segments.with_command(key)
        if segment is None:
            return self._live.engine.outcome(key)
        if own := self._excerpt(segment, key[0]):
            return own.outcomes.get(key)
        return _remembered(segment.read_outcomes, key, lambda: self._engine(segment).outcome(key))

    @_repairing
    def latest_signed_ms(self, until: Key) -> int:
        segment, last_key = self.segments.with_command(until), self._live.order.last_key
        engine = self._live.engine if segment is None else self._engine(segment)
        signed_ms, is_found = engine.latest_signed_ms(until)
        return signed_ms if is_found or last_key is None else hlc_milliseconds(last_key[0])

    @_repairing
    def trades(
        self, last: int | None = None, *, final: bool = False, author: PeerId | None = None
    ) -> list[Trade]:
        if final:
            return []

        def trades_in(segment: Segment, count: int | None) -> Sequence[Trade]:
            if author is None and segment.excerpt and segment.excerpt.trades is not None:
                return segment.excerpt.trades
            if author is not None and (own := self._excerpt(segment, author)):
                return own.trades
            return self._engine(segment).trades(count, author=author)

        segments: Iterable[Segment]
        if author is None:
            segments = (segment for segment in reversed(self.segments.all) if segment.trade_count)
        else:
            segments = self._traded_in(author)
        return _newest(self._live.engine.trades(last, author=author), segments, trades_in, last)

    @_repairing
    def fills(
        self,
        author: PeerId,
        last: int | None = None,
        *,
        since: int | None = None,
        final: bool = False,
    ) -> list[Fill]:
        if final:
            return []
        start, _ = unpack_position(since or 0)

        def fills_in(segment: Segment, count: int | None) -> Sequence[Fill]:
            if start <= segment.start and (own := self._excerpt(segment, author)):
                return own.fills
            engine = self._engine(segment)
            first = engine.first_position + max(0, start - segment.start)
            return engine.fills(author, first, None, count)

        recent = self._live.engine.fills(author, max(0, start - self._live.offset), None, last)
        segments = (segment for segment in self._traded_in(author) if segment.end > start)
        return _newest(recent, segments, fills_in, last)

    def final_fills_of(self, key: Key) -> list[Fill]:
        return []

    @_repairing
    def closed_status(self, key: Key) -> OrderStatus | None:
        segment = self.segments.with_closing(key)
        if segment is None:
            return None
        if own := self._excerpt(segment, key[0]):
            return own.closed.get(key)
        return _remembered(segment.read_statuses, key, lambda: self._engine(segment).order(key))

    @_repairing
    def closed_by(
        self, author: PeerId, last: int | None, *, now_ms: int, final_ms: int
    ) -> list[OrderStatus]:
        found = self._live.engine.closed_by(author, last, now_ms, final_ms)
        for segment, _ in self.segments.visits_of(author):
            end = time_at(hlc_milliseconds(segment.last_key[0]))
            if last is not None and sum([order.time > end for order in found]) >= last:
                break  # all orders of this and earlier segments are older
            if own := self._excerpt(segment, author):
                found += own.closed.values()
            else:
                found += self._engine(segment).closed_by(author, last)
        return found

    def _traded_in(self, author: PeerId) -> Iterator[Segment]:
        return (visit.segment for visit in self.segments.visits_of(author) if visit.has_traded)

    def _excerpt(self, segment: Segment, author: PeerId) -> OwnExcerpt | None:
        return segment.excerpt.own if segment.excerpt and author == self.segments.owner else None

    def _engine(self, segment: Segment) -> MatchingEngine:
        engine = self._decoded.engine_of(segment, self.segments.market)
        if segment.excerpt is None:
            self.segments.add_excerpt(segment, engine)
        return engine


def _remembered(answers: dict[Key, T], key: Key, read: Callable[[], T]) -> T:
    if key not in answers:
        answers[key] = read()
        drop_oldest(answers, REMEMBERED_ANSWERS)
    return answers[key]


def _events_in(engine: MatchingEngine, start: int, end: int) -> list[Event]:
    """Return the events of a range of an engine's own commands, which may exceed them."""
    first = engine.first_position
    return events_of(engine, first + max(0, start), min(first + end, engine.position))


def _newest(
    recent: list[T],
    segments: Iterable[Segment],
    items_in: Callable[[Segment, int | None], Sequence[T]],
    last: int | None,
) -> list[T]:
    """Return the newest ``last`` items, oldest first. ``segments`` are newest first, and
    ``items_in`` returns at least a given number of a segment's newest items, if it has so many.
    """
    parts: list[Sequence[T]] = [recent]
    missing = None if last is None else last - len(recent)
    for segment in segments:
        if missing is None:
            parts.append(items_in(segment, None))
        elif missing > 0:
            parts.append(items_in(segment, missing)[-missing:])
            missing -= len(parts[-1])
        else:
            break
    return [*chain.from_iterable(reversed(parts))]
