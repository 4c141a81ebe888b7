"""One market of a replica: its entries in merge order, and the engine that follows them.

Entries come in any order, and a late one may belong before others that are applied already. So
settling undoes the engine to the first place that changed, and replays from there::

    applied   a b c d | g h i          new: f e
                      ^ undo to here, then apply e f g h i

When matching passes a whole second, the digest of the market there is noted, if peers compare such
`cuts`. An engine whose memory turns out to be damaged is replaced.

At a checkpoint a new engine takes over that knows the resting orders only, and reuses their book
(``book/handover.py``). The old one is retired, and can be read until the replica prunes it::

    retired             | engine                            positions count on
    ... all is final ...| what rested, then new commands
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, TypeGuard, TypeVar

from gossipbook.book.accounts import Sums
from gossipbook.book.digest import MarketDigest
from gossipbook.book.events import Cancelled, Carried, Event, Fill, OrderStatus, Trade, net_change
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.reports import CommandRecord
from gossipbook.errors import HistoryForgotten
from gossipbook.genesis import Funds
from gossipbook.identity import PeerId
from gossipbook.ledger.builder import SegmentBuilder
from gossipbook.ledger.tree import Segment
from gossipbook.log.clock import DEFAULT_TOLERANCE_MS, hlc_at, hlc_second
from gossipbook.log.entry import MAX_SEQ, Entry, EntryId
from gossipbook.log.merge import MergeOrder, merge_key
from gossipbook.log.seal import Seal
from gossipbook.replica.final_position import pack_position, unpack_position
from gossipbook.replica.market_table import KeyedCommands, MarketTable, Revision
from gossipbook.replica.trade_sums import Forgotten

REPLAY_COST_US = 2
"""What undoing and replaying one command, or what it did to one order, is reckoned to cost; fixed,
so the simulator agrees."""

CLOCK_STEP_MS = 1_000
"""An order that has ended is open again if our clock is set back by more. Less is the correction by
others' clocks, which always moves a little."""

REPLAY_PAUSE_FACTOR = 3
"""An expensive replay is followed by a pause of so many times its cost: at most a quarter of
one core goes into the replays that backdated entries cause."""

INDEX_BATCH_COMMANDS = 128
"""Final commands that are summed and indexed at a time. A checkpoint does the rest, in every
market."""

T = TypeVar("T")

NEVER = 1 << 62
"""A time that no clock reaches."""


@dataclass(frozen=True, slots=True)
class ReplicaSettings:
    """Numbers that change what a replica costs, never what it answers once it is settled."""

    tolerance_ms: int = DEFAULT_TOLERANCE_MS
    undo_window: int = 65_536
    snapshot_interval: int = 32_768
    """These two are accepted and have no effect: all can be undone since the latest checkpoint."""
    free_undo: int = 1_024
    """Undoing up to so many commands, and changes that they made to orders, is not paced."""
    cuts_kept: int = 64
    cut_delay_s: int = 2


@dataclass(frozen=True, slots=True)
class Update:
    """The net change of one settling: take back ``undone``, add ``events``. What stayed is in
    neither.

    - ``position``: the index, in the market's merge order, of the first command undone or applied.
      What came before it stands untouched.
    - ``final``: the events that nobody can take back from now on, each told once, in their order.
      Always empty without witnesses.
    - ``final_position``: where the final events end. A program that keeps it goes on there after a
      restart, with ``subscribe(market, since=final_position)``. It may be below zero.
    - ``forgotten``: the sums of all trades before the first event, and of those that are not told.

    An order whose time is over ends by the peer's clock, even if nobody gives a command any more:
    ``Cancelled``, with "expired" for a reason and the order's own id as ``command_id``. The command
    that takes it off the book later adds nothing to that. If an earlier order comes in late and
    trades with it after all, the end is in ``undone``.

    A peer that was away for so long that nobody keeps what it missed goes on from a checkpoint.
    Then, and only then, an update has ``Carried`` events: ``undone`` has what rested before and
    what was not final, and ``events`` what rests now. The trades in between are not delivered, and
    ``forgotten`` is set in that same update to signal the gap. So a trade that is taken back here
    may have become final all the same; ``forgotten.trades`` says where the ledger has the gap.
    """

    market: str
    position: int
    undone: tuple[Event, ...]
    events: tuple[Event, ...]
    final: tuple[Event, ...] = ()
    final_position: int = 0
    forgotten: Forgotten | None = None


class _Retired(NamedTuple):
    """An engine whose commands a checkpoint has summed up."""

    until: int
    """The number of that checkpoint."""
    engine: MatchingEngine
    offset: int
    """What to add to its positions, to count from the beginning of the market."""


class MarketReplica:
    """Merge order, engine and noted digests of one market.

    ``watched`` is whether a program reads the updates; otherwise none are worked out.
    """

    def __init__(
        self,
        revision: Revision,
        index: int,
        settings: ReplicaSettings,
        *,
        begin: bytes = b"",
    ) -> None:
        """``begin``: what a checkpoint says of the market."""
        self.symbol: Final = revision.market.symbol
        self.index: Final = index
        self.revision = revision
        self._settings = settings
        self.begin = begin
        self._retired: list[_Retired] = []  # oldest first
        self._unfreed: MatchingEngine | None = None  # the latest of them, until the next settling
        self._applied_before = 0
        self._undone_before = 0
        self._ended: list[Cancelled] = []  # orders that readers know as ended, and the log not yet
        self._now_ms = 0  # they have been looked for up to this time
        self._next_end_ms = 0
        self._for_good_ms = 0  # with those that ended by then nobody trades any more
        self._told_ends = 0  # so many of them are told as final, behind the last final command
        self._start(self.new_engine())
        self.order = MergeOrder()
        self._noted: dict[int, MarketDigest] = {}  # before the first entry of a second
        self._not_noted = -1  # the last second that was passed without noting it
        self.closings: dict[EntryId, KeyedCommands] = {}
        """What each closing of a log cancels here, as it came out when it was last applied."""
        self.latest_undo = 0
        """How many commands the latest settling took back."""
        self.busted_count = 0
        """How many trades were taken back, counted while the market is watched."""
        self._replay_not_before_us = 0
        self._settled_from = 0  # the position to which the latest settling went back
        self._replaying: tuple[int, Sequence[Entry]] = (0, ())  # for an engine that fails in it

    def new_engine(self) -> MatchingEngine:
        """An engine for this market that has read nothing since the latest checkpoint."""
        return MatchingEngine(self.revision.market, begin=self.begin)

    def _start(self, engine: MatchingEngine) -> None:
        """Go on with an engine that has read nothing since the latest checkpoint."""
        self.engine = engine
        self.awaits_ends = engine.is_timed
        """Whether time alone can still end an order, or make such an end final."""
        self._offset = engine.totals.commands - engine.position
        """What to add to its positions, to count from the beginning of the market."""
        self._told_final = engine.final_position = engine.first_position
        self._first_trade = engine.totals.trades
        self._indexed = 0  # the final position at which `update_indexes` last did its work
        self._builder = SegmentBuilder(engine, first=self._first_trade, offset=self._offset)

    @property
    def final_position(self) -> int:
        """So many commands are sealed and in their places."""
        return self.engine.final_position

    @property
    def final_count(self) -> int:
        """The number of final commands since the market began."""
        return self._offset + self.final_position

    @property
    def is_all_final(self) -> bool:
        """Whether the engine stands as the latest seal left it."""
        return not self.order.has_changed and self.engine.final_position == self.engine.position

    def has_come_to(self, final_position: int) -> bool:
        """Whether all that was final there is final here."""
        commands, ends = unpack_position(final_position)
        return (self.final_count, self._told_ends) >= (commands, ends)

    @property
    def applied_count(self) -> int:
        """Commands applied over this peer's life, replays included."""
        return self._applied_before + self.engine.applied_count

    @property
    def undone_count(self) -> int:
        return self._undone_before + self.engine.undone_count

    @property
    def final_trade_count(self) -> int:
        """Trades that nobody can take back, since the market began."""
        return self.engine.totals.trades - self.engine.tentative_trade_count

    # ---------------------------------------------------------------- settling

    def earliest_settle_us(self) -> int:
        """The time from which it may settle: after a pause if the replay would be expensive."""
        if not self.order.has_changed:
            return 0  # something was sealed, and stands where it stood
        position = self.order.changed_position(end=self.engine.position)
        is_cheap = self.engine.effort_from(position) <= self._settings.free_undo
        return 0 if is_cheap else self._replay_not_before_us

    def settle(self, *, now_us: int, watched: bool, noted_from: int = NEVER) -> Update | None:
        """Match what has come in, each entry in its place, however late it is. Digests are noted
        from the second ``noted_from`` on."""
        if (unfreed := self._unfreed) is not None:  # here, to shorten the checkpoint's pause
            self._unfreed = None
            unfreed.retire()
        self._forget_digests()
        position = self.order.changed_position(end=self.engine.position)
        before = _events(self.engine, position) if watched else []
        undone = self.engine.effort_from(position)
        self._settled_from = position
        if self.order.has_changed:
            self.latest_undo = self.engine.position - position
            self.engine.rewind(position)
            self._apply(self.order.merge_from(position), noted_from)
        if undone > self._settings.free_undo:
            cost_us = (undone + self.engine.effort_from(position)) * REPLAY_COST_US
            self._replay_not_before_us = now_us + REPLAY_PAUSE_FACTOR * cost_us
        return self._finish(position, before, watched=watched)

    def seal(self, entries: Sequence[Entry], seal: Seal) -> None:
        """These stand behind what is sealed already, in this order, for good."""
        self.order.seal(entries, seal.not_before_ms, is_timed=self.engine.is_timed)

    def _apply(self, entries: Sequence[Entry], noted_from: int = NEVER) -> None:
        """Apply entries in order."""
        engine, order = self.engine, self.order
        self._replaying = len(order), entries
        last = order.last_key
        next_second = hlc_at((hlc_second(last[0]) + 1) * 1000) if last is not None else 0
        for entry in entries:
            key = merge_key(entry)
            if key[0] >= next_second:
                second = hlc_second(key[0])
                self._note_digest(second, noted_from)
                next_second = hlc_at((second + 1) * 1000)
            not_before_ms = order.not_before_ms(len(order))
            order.append(entry, key, engine.position)
            if entry.seq == MAX_SEQ:
                self.closings[entry.id] = engine.closing(entry.author, self.index)
            time_ms = entry.time_ms
            for command_key, command in self.commands_in(entry):
                engine.apply(command_key, command, time_ms, not_before_ms)
        self._replaying = len(order), ()

    def _finish(self, position: int, before: Sequence[Event], *, watched: bool) -> Update | None:
        """The update that tells what is different now, if a program reads it."""
        engine = self.engine
        engine.final_position = self.order.final_position(end=engine.position)
        ended_before, self._ended = self._ended, []
        if engine.is_timed:
            self._ended = engine.ended(self._now_ms)
            next_end_ms = engine.next_end(self._now_ms)
            self._next_end_ms = NEVER if next_end_ms is None else next_end_ms
        final = self._take_final(watched=watched)
        self.awaits_ends = engine.is_timed and not self._is_closed_for_good
        if not watched:
            return None
        undone, events = net_change(
            [*before, *ended_before], [*_events(engine, position), *self._ended]
        )
        self.busted_count += sum(isinstance(event, Trade) for event in undone)
        if not undone and not events and not final:
            return None
        place = self._offset + position
        return Update(self.symbol, place, undone, events, tuple(final), self.told_position)

    @property
    def _is_closed_for_good(self) -> bool:
        """Whether the close, all commands and the expiry of every order are final."""
        return (
            0 < self.revision.market.closes_ms <= self._for_good_ms
            and self.is_all_final
            and self._next_end_ms == NEVER
            and len(self._ended) == self._told_ends
        )

    def _take_final(self, *, watched: bool) -> list[Event]:
        """Take the events that became final since this was asked last."""
        engine, start, told_ends = self.engine, self._told_final, self._told_ends
        self._told_final = self.final_position
        ends: list[Cancelled] = []
        if self.final_position == engine.position:
            ends = engine.ended(self._for_good_ms)
            self._told_ends = len(ends)
        elif self.final_position > start:
            self._told_ends = 0
        # The command that takes off what had ended before tells these ends first.
        return [*_events(engine, start, self.final_position), *ends][told_ends:] if watched else []

    @property
    def told_position(self) -> int:
        """The position up to which final events have been told."""
        return pack_position(self.final_count, self._told_ends)

    def _final_ends(self) -> list[Cancelled]:
        """The ends behind the last final command that have been told as final."""
        if not self._told_ends:
            return []
        return self.as_sealed(lambda engine: engine.ended(self._for_good_ms))[: self._told_ends]

    def end_orders(self, *, local_ms: int, for_good_ms: int, watched: bool) -> Update | None:
        """Time has passed: orders may have ended by themselves. ``for_good_ms``: no command that is
        still to come trades with an order that ended by then."""
        if self.order.has_changed:
            return None  # it is settled first
        is_set_back = local_ms < self._now_ms - CLOCK_STEP_MS
        now_ms = max(for_good_ms, local_ms if is_set_back else max(local_ms, self._now_ms))
        is_more_final = len(self._ended) > self._told_ends and for_good_ms > self._for_good_ms
        self._now_ms, self._for_good_ms = now_ms, for_good_ms
        if now_ms < self._next_end_ms and not is_set_back and not is_more_final:
            return None
        return self._finish(self.engine.position, (), watched=watched)

    def as_sealed(self, read: Callable[[MatchingEngine], T]) -> T:
        """The result of ``read`` on the engine as the latest seal left it. All must be settled."""
        return self._as_at(self.final_position, read)

    def _as_at(self, position: int, read: Callable[[MatchingEngine], T]) -> T:
        """The result of ``read`` on the engine as it stood at a position. What came since is undone
        for it, and applied again."""
        engine, end = self.engine, self.engine.position
        if position >= end:
            return read(engine)
        engine.rewind(position)
        found = read(engine)
        for entry, not_before_ms in self.order.applied_from(position):
            for key, command in self.commands_in(entry):
                engine.apply(key, command, entry.time_ms, not_before_ms)
        assert engine.position == end, "the same commands were applied again"
        return found

    # ---------------------------------------------------------------- checkpoints

    def encode_final_trades(self) -> None:
        """Encode the ledger segments that are full, ahead of the checkpoint that needs them."""
        self._builder.advance(self.final_position)

    def update_indexes(self, owner: PeerId | None) -> None:
        """Sum the final trades and index the owner's orders, ahead of the checkpoint that needs
        both."""
        if self.final_position >= self._indexed + INDEX_BATCH_COMMANDS:
            self._indexed = self.final_position
            self.engine.update_indexes(owner)

    def encode_ahead(self, order_count: int) -> int:
        """Encode about so many resting orders for the next checkpoint. Returns how many."""
        return self.engine.encode_ahead(order_count)

    def segments(self) -> list[Segment]:
        """Return the final trades since the latest checkpoint, encoded for the ledger."""
        return self._builder.segments(self.final_position)

    def turn_over(self, number: int, table: MarketTable, *, watched: bool) -> Update | None:
        """Begin anew at checkpoint ``number``, under the table's latest terms: from now on only
        what rests after the latest seal is known. What stands behind the seal is applied again, and
        may come out otherwise: an author who cancels an order that has ended finds none. Everything
        must be settled."""
        old = self.engine
        before = _events(old, self.final_position) if watched else []
        old.rewind(self.final_position)
        revision = table.latest[self.index]
        if table.changes(old.market):
            self.begin = table.carry_over(old.carried(), old.market)
            engine = MatchingEngine(revision.market, begin=self.begin)
        else:
            self.begin, engine = old.hand_over()
        self.revision, self._unfreed = revision, old
        self._applied_before += old.applied_count
        self._undone_before += old.undone_count
        self._retired.append(_Retired(number, old, self._offset))
        self._start(engine)
        self.closings.clear()
        self._apply(self.order.forget_sealed())
        return self._finish(self.engine.first_position, before, watched=watched)

    @property
    def past(self) -> MatchingEngine | None:
        """The engine that was retired last."""
        return self._retired[-1].engine if self._retired else None

    def prune(self, number: int) -> None:
        """Drop the history up to this checkpoint."""
        self._retired = [retired for retired in self._retired if retired.until > number]

    def standing(self) -> tuple[list[Event], list[Event], tuple[int, int]]:
        """The orders that rested after the latest seal or were not final; the former alone; and up
        to when orders were told as ended, and as ended for good. Readers that go on from a later
        checkpoint have to forget it."""
        gone = {end.order_id for end in self._final_ends()}
        resting = [
            event
            for event in _events(self.as_sealed(MatchingEngine.successor), 0)
            if event.command_id not in gone
        ]
        tentative = [
            event
            for event in [*_events(self.engine, self.final_position), *self._ended]
            if not (_is_end(event) and event.command_id in gone)
        ]
        return resting + tentative, resting, (self._now_ms, self._for_good_ms)

    def events_since(self, number: int) -> tuple[list[Event], list[Event], tuple[int, int]]:
        """All that is known since a checkpoint; what of it is final; and up to when orders were
        told as ended, and as ended for good."""
        later = [retired for retired in self._retired if retired.until > number]
        history = self._history_from(later, later[0].offset if later else self._offset)
        return [*history.events], [*history.final], (self._now_ms, self._for_good_ms)

    def changed_since(
        self, told: Sequence[Event], told_final: Sequence[Event], ended: tuple[int, int]
    ) -> Update:
        """The news for readers who were told these events, after we went on from a
        checkpoint."""
        local_ms, for_good_ms = ended
        self.end_orders(local_ms=local_ms, for_good_ms=for_good_ms, watched=False)
        history = self.history()
        undone, events = net_change(told, history.events)
        _, final = net_change(told_final, history.final)
        return replace(history, undone=undone, events=events, final=final)

    # ---------------------------------------------------------------- what happened

    @property
    def forgotten_count(self) -> int:
        """The number of commands before the first that is still known."""
        _, oldest, offset = self._retired[0] if self._retired else (0, self.engine, self._offset)
        return offset + oldest.first_position

    def history(self) -> Update:
        """Everything that happened as far as this peer knows, as one update: first what rested when
        its history begins. Its position counts from there."""
        offset = self._retired[0].offset if self._retired else self._offset
        return self._history_from(self._retired, offset)

    def nothing_new(self) -> Update:
        """An update in which nothing has happened."""
        position = self._offset + self.engine.position
        return Update(self.symbol, position, (), (), (), self.told_position)

    def history_since(self, final_position: int) -> Update:
        """The final events behind the ``final_position`` of an update. Raises HistoryForgotten."""
        commands, ends = unpack_position(final_position)
        self._check_known(commands, "subscribe without since= and begin anew")
        history = self._history_from(self._retired, commands)
        return replace(history, events=history.events[ends:], final=history.final[ends:])

    def _check_known(self, count: int, remedy: str) -> None:
        if count < self.forgotten_count:
            raise HistoryForgotten(
                f"since={count}: this peer has forgotten what happened in {self.symbol} before "
                f"command {self.forgotten_count}; read the trades with ledger(since=...), or "
                f"{remedy}"
            )

    def _history_from(self, retired: Sequence[_Retired], position: int) -> Update:
        """The events from a position on. Only the first engine reports the orders it began with."""
        old: list[Event] = []
        for place, (_, past, offset) in enumerate(retired):
            old += _events(past, max(position - offset, past.first_position if place else 0))
        engine = self.engine
        first = max(position - self._offset, engine.first_position if retired else 0)
        events = *old, *_events(engine, first), *self._ended
        final = *old, *_events(engine, first, self.final_position), *self._final_ends()
        return Update(self.symbol, position, (), events, final, self.told_position)

    def trades(self, last: int | None = None, *, final: bool = False) -> list[Trade]:
        """The newest ``last`` trades (all that are known if None), oldest first."""
        trades = self.engine.trades(last, final=final)
        for _, past, _ in reversed(self._retired):
            if last is not None and len(trades) >= last:
                break
            trades[:0] = past.trades(None if last is None else last - len(trades))
        return trades

    def latest_signed_ms(self, until: Key) -> int:
        """Return the latest time at which a known command up to this one was signed."""
        latest_ms = 0
        for engine in [*(past for _, past, _ in self._retired), self.engine]:
            signed_ms, is_reached = engine.latest_signed_ms(until)
            latest_ms = max(latest_ms, signed_ms)
            if is_reached:
                break
        return latest_ms

    def fills(
        self,
        author: PeerId,
        last: int | None = None,
        *,
        since: int | None = None,
        final: bool = False,
    ) -> list[Fill]:
        """The author's final fills behind ``since``, the ``final_position`` of an update,
        oldest first, or the newest ``last`` of it. Raises HistoryForgotten."""
        engine = self.engine
        start, _ = unpack_position(since or 0)
        if since is not None:
            self._check_known(start, "leave since= out for all that it knows")
        end = self.final_position if final else engine.position
        fills = engine.fills(author, max(0, start - self._offset), end, last)
        for _, past, offset in reversed(self._retired):
            if last is not None and len(fills) >= last:
                break
            missing = None if last is None else last - len(fills)
            first = min(max(0, start - offset), past.position)
            fills[:0] = past.fills(author, first, past.position, missing)
        return fills

    def final_fills_of(self, key: Key) -> list[Fill]:
        """The final fills of one order, as far as they are still known."""
        older = [fill for _, past, _ in self._retired for fill in past.fills_of(key)]
        return older + self.engine.fills_of(key)

    def sums_of(self, author: PeerId, *, final: bool) -> Sums:
        """(bought, sold, spent, received) of an author since the latest checkpoint: lots, and ticks
        x lots; with ``final`` only what nobody can take back."""
        return self.engine.sums_of(author, final=final)

    def available(self, author: PeerId, *, final: bool) -> Funds | None:
        """Return what an author can still sell and spend; with ``final``, as of the latest seal."""
        if final and self.revision.market.funds:
            return self.as_sealed(lambda engine: engine.available(author, self._for_good_ms))
        return self.engine.available(author, self._now_ms)

    def final_sums(self) -> dict[PeerId, Sums]:
        """The same of all authors who traded since then, as far as nobody can take it back."""
        return self.engine.final_sums()

    def commands(self, *, final: bool = False) -> list[CommandRecord]:
        """Every command that is known, in merge order."""
        engine = self.engine
        end = self.final_position - engine.first_position if final else None
        older = [
            record for _, past, _ in self._retired for record in past.commands(past.first_position)
        ]
        return older + engine.commands(engine.first_position)[:end]

    def status_of(self, key: Key) -> OrderStatus | None:
        """The order's status; None if it is not known, or not any more."""
        return self.engine.order(key, self._now_ms, self._for_good_ms) or self._closed_status(key)

    def _closed_status(self, key: Key) -> OrderStatus | None:
        """The status of an order that was closed before the latest checkpoint."""
        for _, past, _ in reversed(self._retired):
            if (status := past.order(key)) is not None:
                return status
        return None

    def closed_by(self, author: PeerId, last: int | None) -> list[OrderStatus]:
        """The author's orders that were rejected or have ended, as far as history is known; at
        least the newest ``last``."""
        older = [order for _, past, _ in self._retired for order in past.closed_by(author, last)]
        return older + self.engine.closed_by(author, last, self._now_ms, self._for_good_ms)

    def final_status_of(self, key: Key) -> OrderStatus | None:
        """The order's status after the latest seal."""
        return self.engine.final_order(key, self._for_good_ms) or self._closed_status(key)

    def outcome(self, key: Key) -> Event | None:
        """The first event of a command; None if it is not known, or not any more."""
        outcome = self.engine.outcome(key)
        for _, past, _ in reversed(self._retired):
            if outcome is None or isinstance(outcome, Carried):
                outcome = past.outcome(key) or outcome
        return outcome

    def commands_in(self, entry: Entry) -> KeyedCommands:
        """The entry's commands for this market."""
        if entry.seq == MAX_SEQ:
            return self.closings[entry.id]
        return self.revision.commands_in(entry.decoded)

    # ---------------------------------------------------------------- digests at cuts

    def digest_at(self, second: int) -> MarketDigest | None:
        """The digest over the entries dated below ``second``; None if it is not known."""
        mark = self.order.mark
        if second <= self._not_noted or (mark is not None and hlc_second(mark[0]) < second):
            return None
        later = [noted for noted in self._noted if noted >= second]
        return self._noted[min(later)] if later else self.engine.digest()

    def _note_digest(self, second: int, noted_from: int) -> None:
        """The next entry is the first one dated in ``second``."""
        if second >= noted_from:
            self._noted[second] = self.engine.digest()
        else:
            self._not_noted = second
        while len(self._noted) > self._settings.cuts_kept:
            self._not_noted = next(iter(self._noted))
            del self._noted[self._not_noted]

    def _forget_digests(self) -> None:
        """Forget those that rest on what has changed."""
        if self.order.mark is not None:
            changed = hlc_second(self.order.mark[0])
            self._noted = {at: digest for at, digest in self._noted.items() if at <= changed}

    # ---------------------------------------------------------------- damaged engines

    def heal(
        self, engine: MatchingEngine, replayed: Sequence[Entry], *, watched: bool
    ) -> Update | None:
        """Go on with an engine that has replayed these entries, in the place of a damaged one."""
        same = 0
        for ours, theirs in zip(self.order, replayed, strict=False):
            if ours is not theirs:
                break
            same += 1
        commands = sum(len(self.commands_in(entry)) for entry in replayed[:same])
        position = engine.first_position + commands
        engine.rewind(position)
        return self._replace_engine(engine, self.order.merge_from(position), watched=watched)

    def rebuild(self, *, watched: bool) -> Update | None:
        """Replay all entries of this market in a fresh engine, in the place of one that failed.

        The memory of the old one was damaged if the fresh one can do the same. If it fails, too,
        there is a bug in the engine, and the error goes on."""
        entries = self.order.merge_all(*self._replaying)
        update = self._replace_engine(self.new_engine(), entries, watched=watched)
        root = self.engine.digest().root
        self._as_at(max(self._settled_from, self.engine.first_position), MatchingEngine.digest)
        assert self.engine.digest().root == root, f"{self.symbol}: undoing is not exact"
        return update

    def _replace_engine(
        self, engine: MatchingEngine, entries: Sequence[Entry], *, watched: bool
    ) -> Update | None:
        told: list[Event] = []
        if watched:
            with suppress(Exception):  # unreadable: then readers start anew, from position 0
                told = _events(self.engine, 0)
        self.engine = engine
        self._builder = SegmentBuilder(engine, first=self._first_trade, offset=self._offset)
        self._apply(entries)
        self._noted.clear()
        last = self.order.last_key
        self._not_noted = -1 if last is None else hlc_second(last[0])
        return self._finish(0, told, watched=watched)


def _events(engine: MatchingEngine, start: int, end: int | None = None) -> list[Event]:
    """The events of commands, as readers are told them. An order whose time was over had ended
    before the command that took it off: its end comes first, and names no command but its own."""
    told: list[Event] = []
    for at in range(start, engine.position if end is None else end):
        outcome, *others = engine.events(at)
        if others and _is_end(others[-1]):
            ends = [event for event in others if _is_end(event)]
            told += [replace(end, command_id=end.order_id) for end in ends]
            others = others[: -len(ends)]
        told += outcome, *others
    return told


def _is_end(event: Event) -> TypeGuard[Cancelled]:
    """Whether it tells that an order's time was over, unless a command of its author said so."""
    return isinstance(event, Cancelled) and event.reason == "expired"
