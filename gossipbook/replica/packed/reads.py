"""Finds the blocks and closed orders that a read of packed history needs."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import wraps
from itertools import islice
from operator import attrgetter
from typing import Concatenate

from gossipbook.book.events import Event, OrderStatus, Trade
from gossipbook.book.export import status_of_closed
from gossipbook.book.level import Key
from gossipbook.book.reports import BareTrade, Reports
from gossipbook.genesis.timestamps import time_at
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.replica.market import NEVER, CorruptHistory, MarketReplica, events_of
from gossipbook.replica.packed.blocks import Block, decode_blocks, decoded
from gossipbook.replica.packed.segment import Segment
from gossipbook.replica.packed.segments import Segments
from gossipbook.replica.packed.unbuilt import bare_trades_in
from gossipbook.replica.retained import RetainedHistory

Repair = Callable[[MarketReplica, Exception], None]
"""Rebuilds a market from the logs, after this error."""


def _repairing[**P, T](
    read: Callable[Concatenate[PackedReads, P], T],
) -> Callable[Concatenate[PackedReads, P], T]:
    """Make a read repair the market if it finds a segment corrupt, and then try again."""

    @wraps(read)
    def repairing(reads: PackedReads, /, *arguments: P.args, **options: P.kwargs) -> T:
        try:
            return read(reads, *arguments, **options)
        except CorruptHistory as error:
            reads.repair(error)
            return read(reads, *arguments, **options)

    return repairing


class PackedReads(RetainedHistory):
    """The history of a market with these ``segments``, which a replay replaces."""

    is_ever_pruned = False
    pruned_count = 0

    def __init__(self, live: MarketReplica, segments: Segments, repair: Repair) -> None:
        super().__init__(live)
        self.segments = segments
        self._repair = repair

    commands = _repairing(RetainedHistory.commands)
    outcome = _repairing(RetainedHistory.outcome)
    trades = _repairing(RetainedHistory.trades)
    fills = _repairing(RetainedHistory.fills)

    def repair(self, error: CorruptHistory) -> None:
        self._repair(self._live, error)

    @_repairing
    def events_from(self, start: int) -> list[Event]:
        """Return the events of the commands from this index on."""
        return self.events(start, NEVER)

    def events(self, start: int, end: int) -> list[Event]:
        """Return the events of the commands in ``range(start, end)``. Raises CorruptHistory."""
        events: list[Event] = []
        segments = self.segments.all
        for segment in segments[bisect_right(segments, start, key=attrgetter("end")) :]:
            if max(start, segment.start) >= end:
                break
            events += _events_in(segment.decode(self.segments.market), start, end)
        return events + _events_in(self._live.engine, start, end)

    def events_in(self, segment: Segment, suffix: bytes) -> list[Event]:
        """Return a segment's events, or those in one market of a family. Raises CorruptHistory."""
        if not suffix:
            return self.events(segment.start, segment.end)
        events: list[Event] = []
        for block in reversed(segment.blocks_in(suffix)):
            events += events_of(decode_blocks([block], self.segments.market), 0, suffix=suffix)
        return events

    @_repairing
    def all_events(self, built: Mapping[Segment, list[Event]], suffix: bytes) -> list[Event]:
        """Return the events of all commands. ``built`` has the ``events_in`` some segments."""
        events: list[Event] = []
        for segment in self.segments.all:
            events += built[segment] if segment in built else self.events_in(segment, suffix)
        engine = self._live.engine
        return events + events_of(engine, engine.first_position, suffix=suffix)

    @_repairing
    def intact_segments(self) -> tuple[Segment, ...]:
        """Return the segments for a read that ends later, when it can no longer repair them."""
        for segment in self.segments.all:
            segment.check_blocks()
        return tuple(self.segments.all)

    def each_trade(self, author: PeerId | None, from_ms: int) -> Iterator[Trade]:
        """Yield the trades of this key or of anybody, oldest first, and decode one block at a time.
        Some may precede ``from_ms``. The market must not change meanwhile.
        """
        for segment in self.intact_segments():
            if hlc_milliseconds(segment.last_key[0]) >= from_ms:
                for block in reversed([*segment.blocks_with_trades(author)]):
                    yield from decode_blocks([block], self.segments.market).trades(author=author)
        yield from self._live.engine.trades(author=author)

    @_repairing
    def bare_trades(self, last: int, known: Mapping[Block, list[BareTrade]]) -> list[BareTrade]:
        """Return the newest ``last`` trades, oldest first. Those of some blocks are ``known``."""
        older = bare_trades_in(self.blocks_with_trades(last), self.segments.market, known)
        return (older + self._live.engine.bare_trades(last))[-last:]

    def blocks_with_trades(self, last: int) -> list[Block]:
        """Return the blocks that have any of the newest ``last`` trades, oldest first."""
        missing = last - self._live.engine.tentative_trade_count
        blocks: list[Block] = []
        for segment in reversed(self.segments.all):
            for block in segment.blocks_with_trades(None):
                if missing <= 0:
                    return blocks[::-1]
                blocks.append(block)
                missing -= block.trade_count
        return blocks[::-1]

    @_repairing
    def latest_signed_ms(self, until: Key) -> int:
        # Without seals, times never decrease. So the parts before a command's own do not matter.
        if signed_ms := super().latest_signed_ms(until):
            return signed_ms
        last_key = self._live.order.last_key  # the live engine has no command
        return 0 if last_key is None else hlc_milliseconds(last_key[0])

    def _parts(self) -> Iterator[Reports]:
        return (segment.decode(self.segments.market) for segment in self.segments.all)

    def _parts_with_command(self, key: Key) -> Sequence[Reports]:
        segment = self.segments.with_command(key)
        block = None if segment is None else segment.block_with(key)
        if block is not None and (part := decoded(block, self.segments.market)).has_command(key):
            return [part]
        return [self._live.engine]

    def _parts_with_trades(self, author: PeerId | None, start: int) -> Iterator[Reports]:
        segments = reversed(self.segments.all) if author is None else self._traded_in(author)
        for segment in segments:
            for block in segment.blocks_with_trades(author):
                if block.end <= start:
                    return
                yield decoded(block, self.segments.market)

    def _parts_in(self, suffix: bytes) -> Iterator[Reports]:
        for segment in reversed(self.segments.all):
            for block in segment.blocks_in(suffix):
                yield decoded(block, self.segments.market)

    def _traded_in(self, author: PeerId) -> Iterator[Segment]:
        return (visit.segment for visit in self.segments.visits_of(author) if visit.has_traded)

    @_repairing
    def closed_status(self, key: Key) -> OrderStatus | None:
        segment = self.segments.with_closing(key)
        order = None if segment is None else segment.closed_order(key)
        return None if order is None else status_of_closed(self.segments.market, key, order)

    @_repairing
    def closed_by(
        self, author: PeerId, last: int | None, *, now_ms: int, final_ms: int, suffix: bytes
    ) -> list[OrderStatus]:
        found = self._live.engine.closed_by(author, last, now_ms, final_ms, suffix)
        market = self.segments.market
        for segment, _ in self.segments.visits_of(author):
            end = time_at(hlc_milliseconds(segment.last_key[0]))
            if last is not None and sum([order.time > end for order in found]) >= last:
                break  # all orders of this and earlier segments are older
            for of_log in segment.closed_orders(author, suffix):
                found += [status_of_closed(market, *order) for order in islice(of_log, last)]
        return found


def _events_in(part: Reports, start: int, end: int) -> list[Event]:
    """Return the events of a part's commands whose indices are in ``range(start, end)``."""
    first = max(part.first_position, start - part.offset)
    return events_of(part, first, min(end - part.offset, part.position))
