"""The history of a market whose entries witnesses seal, and whose checkpoints let it be pruned.

At a checkpoint, a new engine starts with only the resting orders, and reuses their book
(``book/carry_over.py``). The old engine is retired, and stays readable (``replica/retained.py``)
until the replica prunes it::

    retired             | live engine                       positions keep counting
    ... all final ...   | resting orders, then new commands

A market without commands since the last checkpoint, such as a closed one, keeps its engine. A
network without witnesses has this kind of history only while a continuation ends it.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple, TypeGuard

from gossipbook.book.accounts import AuthorTotals
from gossipbook.book.events import Cancelled, Event, OrderStatus, net_change
from gossipbook.book.final_orders import FinalOrders
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import Book
from gossipbook.book.reports import Reports
from gossipbook.book.rollbacks import with_reason
from gossipbook.finality.replica.revisions.market_table import MarketTable
from gossipbook.genesis import Funds
from gossipbook.identity import PeerId
from gossipbook.ledger.builder import SegmentBuilder
from gossipbook.ledger.tree import Segment
from gossipbook.log.entry import Entry
from gossipbook.replica.final_position import unpack_position
from gossipbook.replica.market import MarketReplica, Update, events_of
from gossipbook.replica.market_history import MarketHistory
from gossipbook.replica.retained import RetainedHistory

INDEX_BATCH_COMMANDS = 128
"""The number of final commands per batch in which a market updates its trade totals and its index
of this peer's orders. A checkpoint processes any incomplete batch.
"""
MAX_CACHED_SYMBOLS = 4_096
"""The number of a family's markets whose final reads are cached."""


class Retired(NamedTuple):
    """A matching engine that was replaced at a checkpoint, kept so that its history is readable."""

    until: int
    """The number of the checkpoint at which the engine was replaced."""
    engine: MatchingEngine
    offset: int
    """What to add to a command's index in the engine to get its index in the market's history."""


class RetiredEngines(RetainedHistory):
    """The history of a market with checkpoints. ``retired`` is oldest first, and may change."""

    is_ever_pruned = True

    def __init__(self, live: MarketReplica, retired: Sequence[Retired]) -> None:
        super().__init__(live)
        self._retired = retired

    @property
    def _engines(self) -> list[MatchingEngine]:
        return [engine for _, engine, _ in self._retired]

    @property
    def pruned_count(self) -> int:
        oldest = self._retired[0].engine if self._retired else self._live.engine
        return oldest.offset + oldest.first_position

    def _parts(self) -> Sequence[Reports]:
        return self._engines

    def _parts_with_command(self, key: Key) -> Sequence[Reports]:
        return [*self._engines, self._live.engine]

    def _parts_with_trades(self, author: PeerId | None, start: int) -> Iterable[Reports]:
        return reversed(self._engines)

    def _parts_in(self, suffix: bytes) -> Iterable[Reports]:
        return reversed(self._engines)

    def closed_status(self, key: Key) -> OrderStatus | None:
        for _, engine, _ in reversed(self._retired):
            if (status := engine.order(key)) is not None:
                return status
        return None

    def closed_by(
        self, author: PeerId, last: int | None, *, now_ms: int, final_ms: int, suffix: bytes
    ) -> list[OrderStatus]:
        found: list[OrderStatus] = []
        for engine in self._engines:
            found += engine.closed_by(author, last, suffix=suffix)
        return found + self._live.engine.closed_by(author, last, now_ms, final_ms, suffix)


class EmittedEvents(NamedTuple):
    """What a market's subscribers had received before a checkpoint was installed."""

    events: Sequence[Event] = ()
    final: Sequence[Event] = ()
    expired_until_ms: int = 0
    """The time up to which order expiries were emitted."""
    final_until_ms: int = 0
    """The time up to which order expiries were emitted as final."""


@dataclass(slots=True, eq=False, repr=False)
class _FinalReads:
    """Cached reads of one engine as of the latest seal. Each costs a rollback and replay of the
    tentative commands, whose number grows for as long as finality stalls. The tables are by suffix.
    """

    generation: int
    position: int
    books: dict[bytes, Book] = field(default_factory=dict)
    funds_of: dict[bytes, Callable[[PeerId], Funds]] = field(default_factory=dict)
    """Returns an author's available funds, with the expiries up to ``funds_ms``."""
    funds_ms: int = 0

    @property
    def is_full(self) -> bool:
        """A quiet family never invalidates its reads, and has endless symbols to ask for."""
        return max(len(self.books), len(self.funds_of)) >= MAX_CACHED_SYMBOLS


class CheckpointedHistory(MarketHistory):
    """The retired engines of one market, and its final trades that the next checkpoint appends to
    the ledger. Methods compute an update only if ``watched`` is true.
    """

    def __init__(self, live: MarketReplica) -> None:
        super().__init__(live)
        self._retired: list[Retired] = []  # oldest first
        self._retained = RetiredEngines(live, self._retired)
        self._begin_interval(live.engine)

    def _begin_interval(self, engine: MatchingEngine) -> None:
        """Forget what was derived from the previous engine."""
        self._first_trade = engine.totals.trades
        self._indexed = 0  # the final position at the last `update_indexes` batch
        self._builder: tuple[int, SegmentBuilder] | None = None  # with its generation
        self._final_reads: _FinalReads | None = None

    # ---------------------------------------------------------------- seals and checkpoints

    def seal(self, entries: Sequence[Entry], not_before_ms: int) -> None:
        """Append these entries, in this order, to the market's sealed entries."""
        live = self.live
        live.has_pending_seal = True
        live.order.seal(entries, not_before_ms, is_timed=live.engine.is_timed)

    def encode_final_trades(self) -> None:
        """Encode the final trades for the ledger, in full segments only. Doing so now shortens the
        next checkpoint.
        """
        self._segment_builder().advance(self.live.final_position)

    def update_indexes(self, owner: PeerId | None) -> None:
        """Update the trade totals, and the index of the orders placed by ``owner``, once a batch of
        commands is final. Doing so now shortens the next checkpoint.
        """
        engine = self.live.engine
        if engine.final_position >= self._indexed + INDEX_BATCH_COMMANDS:
            self._indexed = engine.final_position
            engine.update_indexes(owner)

    def segments(self) -> list[Segment]:
        """Return the final trades since the latest checkpoint, encoded for the ledger."""
        return self._segment_builder().segments(self.live.final_position)

    def _segment_builder(self) -> SegmentBuilder:
        """Return the builder of the live engine, which a repair may have replaced."""
        live = self.live
        if self._builder is None or self._builder[0] != live.generation:
            builder = SegmentBuilder(live.engine, first=self._first_trade, offset=live.offset)
            self._builder = live.generation, builder
        return self._builder[1]

    def roll_over(self, number: int, table: MarketTable, *, watched: bool) -> Update | None:
        """Replace the engine at checkpoint ``number``. The new engine uses the market's latest
        revision in ``table``, and starts with only the orders that rest after the latest seal. No
        entries may be pending.

        Unsealed commands are replayed, and their outcomes may change: a cancel of an order that has
        closed no longer finds the order. An engine that already equals the new one stays.
        """
        live = self.live
        old, revision = live.engine, table.latest[live.index]
        is_converted = table.changes(old.market)
        if not is_converted and not live.order and (begin := old.renew(live.begin)):
            # Checkpoints share no bytes, so that corruption of one leaves the others intact.
            live.keep_engine(begin, revision)
            return None
        before = events_of(old, live.final_position) if watched else []
        old.rewind(live.final_position)
        if is_converted:
            live.begin = table.carry_over(old.snapshot(), old.market)
            engine = MatchingEngine(revision.market, begin=live.begin)
        else:
            live.begin, engine = old.rotate()
        self._retired.append(Retired(number, old, live.offset))
        self._begin_interval(engine)
        return live.switch_engine(engine, revision, before, watched=watched)

    def engine_until(self, number: int) -> MatchingEngine:
        """Return the engine with the commands of the interval that the new checkpoint ``number``
        has ended.
        """
        is_replaced = self._retired and self._retired[-1].until == number
        return self._retired[-1].engine if is_replaced else self.live.engine

    def prune(self, number: int) -> None:
        """Drop the history up to this checkpoint."""
        self._retired[:] = [retired for retired in self._retired if retired.until > number]

    # ---------------------------------------------------------------- state sync

    def subscriber_state(self) -> EmittedEvents:
        """Return what subscribers have received, for ``changed_since`` after state sync. The orders
        that rest at the latest seal stand in for all final events.
        """
        live = self.live
        gone = {expiry.order_id for expiry in live.final_expiries()}
        resting = [
            event
            for event in events_of(live.as_sealed(MatchingEngine.successor), 0)
            if event.command_id not in gone
        ]
        tentative = [
            event
            for event in [*events_of(live.engine, live.final_position), *live.expired]
            if not (_is_expiry(event) and event.command_id in gone)
        ]
        return EmittedEvents(resting + tentative, resting, live.now_ms, live.final_ms)

    def events_since(self, number: int) -> EmittedEvents:
        """Return what subscribers have received since checkpoint ``number``."""
        live, later = self.live, [retired for retired in self._retired if retired.until > number]
        history = self._update_from(later, later[0].offset if later else live.offset)
        return EmittedEvents(history.events, history.final, live.now_ms, live.final_ms)

    def changed_since(self, emitted: EmittedEvents) -> Update:
        """Return the update to send to subscribers after a checkpoint was installed. The update is
        the difference between the events already ``emitted`` and the market's new history.
        """
        self.live.expire_orders(
            local_ms=emitted.expired_until_ms, final_ms=emitted.final_until_ms, watched=False
        )
        history = self.as_update()
        undone, events = net_change(emitted.events, history.events)
        _, final = net_change(emitted.final, history.final)
        reasons = with_reason(undone, "state-sync")
        return replace(history, undone=undone, events=events, final=final, reasons=reasons)

    # ---------------------------------------------------------------- commands and events

    @property
    def retained(self) -> RetiredEngines:
        return self._retained

    def as_update(self, suffix: bytes = b"") -> Update:
        offset = self._retired[0].offset if self._retired else self.live.offset
        return self._update_from(self._retired, offset, suffix)

    def update_since(self, final_position: int) -> Update:
        commands, expiries = unpack_position(final_position)
        self.retained.require(commands, "subscribe without since= and start over")
        history = self._update_from(self._retired, commands)
        return replace(history, events=history.events[expiries:], final=history.final[expiries:])

    def _update_from(
        self, retired: Sequence[Retired], position: int, suffix: bytes = b""
    ) -> Update:
        """Return the events of the market's commands from index ``position`` on. The events are
        read from the ``retired`` matching engines, then from the current engine. Only the oldest
        engine reports the resting orders that it inherited at a checkpoint.
        """
        old: list[Event] = []
        for place, (_, old_engine, offset) in enumerate(retired):
            earliest = 0 if place == 0 else old_engine.first_position
            old += events_of(old_engine, max(position - offset, earliest), suffix=suffix)
        live, engine = self.live, self.live.engine
        first = max(position - live.offset, engine.first_position if retired else 0)
        new = events_of(engine, first, suffix=suffix)
        newly_final = events_of(engine, first, live.final_position, suffix)
        return Update(
            live.revision.market._symbol_with(suffix),
            position,
            undone=(),
            events=(*old, *new, *self._expiries_in(suffix, live.expired)),
            final=(*old, *newly_final, *self._expiries_in(suffix, live.final_expiries())),
            final_position=live.emitted_position,
        )

    def totals_of(self, author: PeerId, *, final: bool) -> AuthorTotals:
        return self.live.engine.totals_of(author, final=final)

    # ---------------------------------------------------------------- as of the latest seal

    def final_book(self, suffix: bytes = b"") -> Book:
        books = self._cached_final_reads().books
        if suffix not in books:
            books[suffix] = self._read_final(lambda engine: engine.book(suffix))
        return books[suffix]

    def final_status_of(self, key: Key) -> OrderStatus | None:
        live = self.live
        return live.engine.final_order(key, live.final_ms) or self.retained.closed_status(key)

    def final_open_orders(self, author: PeerId) -> FinalOrders:
        return self.live.engine.final_orders(author, self.live.final_ms)

    def _final_funds(self, author: PeerId, suffix: bytes) -> Funds | None:
        engine, final_ms = self.live.engine, self.live.final_ms
        if engine.final_position == engine.position:
            return engine.available(author, final_ms, suffix)
        cached = self._cached_final_reads()
        if cached.funds_ms != final_ms:
            cached.funds_of, cached.funds_ms = {}, final_ms
        if suffix not in cached.funds_of:
            funds_of = self._read_final(lambda engine: engine.funds_snapshot(final_ms, suffix))
            cached.funds_of[suffix] = funds_of
        return cached.funds_of[suffix](author)

    def _read_final[T](self, read: Callable[[MatchingEngine], T]) -> T:
        """Like ``as_sealed``, but without a replay while nothing is final, as without witnesses."""
        live = self.live
        return live.as_sealed(read) if live.final_count else read(live.new_engine())

    def _cached_final_reads(self) -> _FinalReads:
        cached, state = self._final_reads, (self.live.generation, self.live.final_position)
        if cached is None or cached.is_full or (cached.generation, cached.position) != state:
            cached = self._final_reads = _FinalReads(*state)
        return cached


def _is_expiry(event: Event) -> TypeGuard[Cancelled]:
    """Return whether an event is the expiry of an order."""
    return isinstance(event, Cancelled) and event.reason == "expired"
