"""The history of a market without witnesses: packed segments, and then the live engine.

Nothing is final, and nothing is pruned. Once the live engine has enough old commands, they become a
segment, and the next engine takes over the book as at a checkpoint::

    before   segment | a b c d e f g h
    after    segment | SEGMENT     g h          g and h are rolled back, and applied again

A large book makes for long segments. Those are packed in steps while the live engine trades on, and
only the last step hands the book over.
"""

from collections.abc import Generator, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property

from gossipbook.book.accounts import NOTHING, AuthorTotals, add_totals
from gossipbook.book.events import Event, OrderStatus
from gossipbook.book.final_orders import FinalOrders
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import Book
from gossipbook.book.reports import BareTrade
from gossipbook.book.undone import UndoneCommands
from gossipbook.genesis import Funds
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import MergeKey
from gossipbook.log.merge import merge_key
from gossipbook.replica.final_position import unpack_position
from gossipbook.replica.market import (
    NEVER,
    Changes,
    CorruptHistory,
    MarketReplica,
    Update,
    events_of,
)
from gossipbook.replica.market_history import MarketHistory
from gossipbook.replica.packed.blocks import Block
from gossipbook.replica.packed.reads import PackedReads, Repair
from gossipbook.replica.packed.rows import START, entries_of, unpack_rows
from gossipbook.replica.packed.segment import Segment
from gossipbook.replica.packed.segments import Segments
from gossipbook.replica.packed.summary import MarketSummary
from gossipbook.replica.packed.unbuilt import PackedEvents
from gossipbook.replica.retained import RetainedHistory

WORK_PER_NEW_COMMAND = 12
"""What a step of packing adds for each new command. More lengthens the steps of a busy market, and
less the last one, which applies the commands that have piled up.
"""


@dataclass(slots=True)
class _Packing:
    """A segment that is being packed from the live engine's commands before ``position``."""

    generation: int
    position: int
    last_key: MergeKey
    steps: Generator[int, None, Segment]
    seen_position: int
    """The engine's position at the previous step."""


class PackedHistory(MarketHistory):
    """The segments of one market, which ``reads`` joins with its live engine."""

    def __init__(self, live: MarketReplica, segments: Segments, repair: Repair) -> None:
        super().__init__(live)
        self.reads = PackedReads(live, segments, repair)
        self._packing: _Packing | None = None

    @property
    def segments(self) -> Segments:
        return self.reads.segments

    # ---------------------------------------------------------------- packing

    @property
    def packed_key(self) -> MergeKey:
        """The key up to which commands are packed, or being packed. None may be rolled back."""
        if self._packing is not None and self._packing.generation == self.live.generation:
            return self._packing.last_key
        return self.segments.last_key or START

    def packable_position(self, local_ms: int, *, market_count: int) -> int | None:
        """Return the position up to which to pack the live engine; None if that is not due yet."""
        windows, order, end = self.segments.windows, self.live.order, self.live.engine.position
        least = max(windows.least_kept, min(windows.quiet_kept, windows.kept // market_count))

        def count_within(period_ms: int) -> int:
            key = hlc_at(max(0, local_ms - period_ms)), PeerId(b""), 0
            return end - order.position_of(key, end=end)

        if self.position_keeping(least) is None:
            return None
        recent_count = min(windows.kept, count_within(windows.recent_ms))
        in_flight_count = min(2 * windows.kept, count_within(windows.in_flight_ms))
        return self.position_keeping(max(least, recent_count, in_flight_count))

    def position_keeping(self, kept: int) -> int | None:
        """Return the position up to which to pack, so that this many commands stay in the live
        engine; None if the segment would be too short, or entries are pending. A packing that has
        begun keeps its position.
        """
        live, windows = self.live, self.segments.windows
        if self._packing is not None and self._packing.generation != live.generation:
            self._packing = None
        if self._packing is not None and not live.order.has_changed:
            return self._packing.position
        first, end = live.engine.first_position, live.engine.position
        size = max(1, windows.per_resting * live.engine.initial_size, windows.per_kept * kept)
        if end - first < size + kept or live.order.has_changed:
            return None
        position = live.order.entry_start(end - kept)
        return position if position - first >= size else None

    def pack(self, position: int, *, work: int, watched: bool) -> Update | None:
        """Go on making a segment of the live commands before ``position``, with this much work or a
        whole step. No entries may be pending. Raises an exception if the book is corrupt.
        """
        live, old = self.live, self.live.engine
        work = max(work, 4 * self.segments.windows.in_place)  # enough beside a small book
        if (segment := self._advance_packing(position, work)) is None:
            return None
        kept = live.order.applied_between(position, old.position)
        tail, undone_count = UndoneCommands(old, position), live.undone_count
        old.rewind(position)
        try:
            engine = self.segments.append(segment, old)
        except Exception:
            tail.put_back()  # a repair must know all that was emitted
            raise
        past = self.segments.as_past
        live.continue_in(engine, past, kept, undone_count=undone_count, record_from=None)
        if position > work:
            live.free_later(old)
        else:
            old.retire(is_final=False)
        if tail.is_repeated_in(engine):
            return None
        # Corruption has changed the book since these commands were first applied.
        changes = Changes(tail.all_events(), events_of(engine, engine.first_position))
        return live.report(self.segments.command_count, changes, watched=watched, reason="replayed")

    def _advance_packing(self, position: int, work: int) -> Segment | None:
        live, end = self.live, self.live.engine.position
        if self._packing is None:
            (last,) = live.order.applied_between(live.order.entry_start(position - 1), position)
            steps = self.segments.pack_next(live.engine, position)
            self._packing = _Packing(live.generation, position, merge_key(last), steps, end)
        packing = self._packing
        new_count, packing.seen_position = end - packing.seen_position, end
        work += WORK_PER_NEW_COMMAND * new_count
        try:
            while work > 0:
                work -= next(packing.steps)
        except StopIteration as stop:
            self._packing = None
            segment: Segment = stop.value
            return segment
        return None

    def restore(self, summary: MarketSummary) -> None:
        """Give an empty market the state in a summary. Raises CorruptHistory."""
        live, segments = self.live, self.segments
        segments.restore(summary.segments, summary.snapshot)
        rows = [row for data, authors in summary.rows for row in unpack_rows(data, authors)]
        past, entries = segments.as_past, entries_of(rows, live.revision)
        live.continue_in(past.next_engine(), past, entries, undone_count=0, record_from=NEVER)
        live.report(0, Changes([], []), watched=False)

    # ---------------------------------------------------------------- commands and events

    @property
    def command_count(self) -> int:
        return self.live.offset + self.live.engine.position

    @property
    def retained(self) -> RetainedHistory:
        return self.reads

    def as_update(self, suffix: bytes = b"") -> Update:
        return self.as_built_update({}, suffix) if suffix else self.as_unbuilt_update({})

    def as_unbuilt_update(self, read_trades: Mapping[Block, list[BareTrade]]) -> Update:
        """Like ``as_update``, but the packed events are built only if they are read.
        ``read_trades`` has the trades of some blocks.
        """
        segments, live = self.reads.intact_segments(), self.live
        later = *self.reads.events(self.segments.command_count, NEVER), *live.expired
        update = Update(live.symbol, 0, undone=(), events=later)
        if segments:
            update._build_later(PackedEvents(live.engine.market, segments, later, read_trades))
        return update

    def as_built_update(self, built: Mapping[Segment, list[Event]], suffix: bytes = b"") -> Update:
        """Like ``as_update``, with all events. ``built`` is what ``build_events`` has made."""
        events = (
            *self.reads.all_events(built, suffix),
            *self._expiries_in(suffix, self.live.expired),
        )
        return Update(self.segments.market._symbol_with(suffix), 0, undone=(), events=events)

    def build_events(
        self, built: dict[Segment, list[Event]], suffix: bytes = b""
    ) -> Iterator[None]:
        """Add the events of each segment that ``built`` lacks, and yield after each. This ends
        early if the segments are replaced meanwhile.
        """
        segments = self.segments
        for segment in segments.all:
            if self.segments is not segments:
                return
            if segment not in built:
                try:
                    built[segment] = self.reads.events_in(segment, suffix)
                except CorruptHistory as error:
                    self.reads.repair(error)
                yield

    def update_since(self, final_position: int) -> Update:
        start, expiries = unpack_position(final_position)
        events = *self.reads.events_from(start), *self.live.expired
        return Update(self.live.symbol, start, undone=(), events=events[expiries:])

    def totals_of(self, author: PeerId, *, final: bool) -> AuthorTotals:
        if final:
            return NOTHING
        packed = self.segments.traded.get(author, NOTHING)
        return add_totals(packed, self.live.engine.totals_of(author, final=False))

    # ---------------------------------------------------------------- as of the latest seal

    @cached_property
    def _genesis_engine(self) -> MatchingEngine:
        return MatchingEngine(self.segments.market)

    def final_book(self, suffix: bytes = b"") -> Book:
        return self._genesis_engine.book(suffix)

    def final_status_of(self, key: Key) -> OrderStatus | None:
        return None

    def final_open_orders(self, author: PeerId) -> FinalOrders:
        return self._genesis_engine.final_orders(author, 0)

    def _final_funds(self, author: PeerId, suffix: bytes) -> Funds | None:
        return self._genesis_engine.available(author, suffix=suffix)
