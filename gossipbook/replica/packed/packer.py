"""The packer: decides when a replica packs its logs and markets, and schedules their deep replays.

A replica is *young* at first, and all its entries and commands stay decoded. Once it is old, every
change passes the packer before and after the live markets apply it::

    pending entries --> set_aside --> live market, in place --> follow: pack if due
                            '-------> backlog --> deferred? --> replay, step by step --> swap

A backlog waits like any deep replay (``replica/deferrals.py``), and counts as deferred until
its swap. A limit on work belongs to a step: what one market takes of it, the others lack.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from gossipbook.identity import PeerId
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import MergeKey
from gossipbook.log.frontier import Frontier
from gossipbook.log.ids import LogId, key_of_log
from gossipbook.replica.deferrals import Deferrals
from gossipbook.replica.delivery import DeliveryQueue
from gossipbook.replica.divergence.book_recheck import BookRecheck, Recheck
from gossipbook.replica.listed_markets import ListedMarkets
from gossipbook.replica.market import NEVER, MarketReplica, Update
from gossipbook.replica.packed import windows
from gossipbook.replica.packed.calls import PackedCalls
from gossipbook.replica.packed.from_logs import fill_backlogs
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.late_changes import LateChanges, Room
from gossipbook.replica.packed.recheck import LogsAtCut, PackedRecheck
from gossipbook.replica.packed.repair import repair
from gossipbook.replica.packed.segments import Segments
from gossipbook.replica.packed.summary import Summary, summarize
from gossipbook.replica.repairs import Repairs

TIDIED_MARKETS = 4
"""The number of markets that each tidying visits in rotation, to pack those that are quiet now."""

US_PER_WORK = 12
MAX_EXTRA_STEPS = 12
"""A step grows with the time since the previous one, so that replays get about a quarter of an
event loop that other tasks block. It grows by this many usual steps at most.
"""


class Moment(NamedTuple):
    """What the markets need to know in one step of the replica."""

    now_us: int
    local_ms: int
    record_from: int
    watched: bool


class Packer:
    """The packed history of a replica without witnesses. The collections are the replica's own."""

    def __init__(
        self,
        *,
        logs: Mapping[LogId, AuthorLog],
        frontier: Frontier,
        table: ListedMarkets,
        delivery: DeliveryQueue,
        deferrals: Deferrals,
        repairs: Repairs,
        owner: PeerId | None,
        own_log: Callable[[], LogId],
        is_watched: Callable[[], bool],
        on_replayed: Callable[[MarketReplica], None],
    ) -> None:
        self._logs = logs
        self._frontier = frontier
        self._table = table
        self._delivery = delivery
        self._deferrals = deferrals
        self._repairs = repairs
        self._owner = owner
        self._own_log = own_log
        self._is_watched = is_watched
        self._on_replayed = on_replayed
        self.windows = windows.CURRENT
        self.is_old = False
        self.tidy_at = self.windows.young
        """The number of commands and entries at which to call ``tidy``."""
        self.growing: dict[LogId, None] = {}
        """The authors whose logs may have entries to pack."""
        self.own_calls = PackedCalls()
        self.cached_count = 0
        """The number of commands that the start has taken from a summary."""
        self.repair_callbacks: list[Callable[[], None]] = []
        """Called when a read has repaired a market, which leaves work for ``follow``."""
        self.between_steps: Callable[[], None] | None = None
        """Called within the long calls of a start."""
        self._stepped_us = 0  # the latest step of any replay
        self._markets: list[LateChanges] = []
        self._waiting: dict[LateChanges, None] = {}  # those with a backlog, in the order of turns
        self._to_visit: dict[int, None] = {}  # indices of the markets that may be due for packing
        self._next_tidied = 0
        self._unreported: list[Update | None] = []  # the updates of repairs by reads
        repairs.rebuild_from_logs = lambda live: self._repair(live, self._no_segments(live), {})

    def add_market(self, live: MarketReplica) -> PackedHistory:
        """Return the history of the replica's next market."""
        history = PackedHistory(live, self._no_segments(live), self._repair_for_read)
        self._markets.append(LateChanges(history))
        return history

    def late_changes(self, live: MarketReplica) -> LateChanges:
        return self._markets[live.index]

    def _no_segments(self, live: MarketReplica) -> Segments:
        return Segments(live.revision.market, windows=self.windows)

    # ---------------------------------------------------------------- entries

    def restore(self, summary: Summary) -> None:
        """Give empty markets the state in a summary. Raises an exception if that is malformed."""
        self.is_old, self.tidy_at = True, 0
        self.own_calls = summary.own_calls
        for index, market in summary.markets.items():
            history = self._markets[index].history
            history.restore(market)
            self.cached_count += history.command_count

    def resume(self, delivered: Mapping[AuthorLog, range]) -> None:
        """Pass these entries, which a store has packed, to the backlogs."""
        self.is_old, self.tidy_at = True, 0
        backlogs = {late.live.index: late.backlog for late in self._markets}
        for log, seqs in delivered.items():
            for entries in fill_backlogs(backlogs, log, seqs, self._table):
                if key_of_log(log.author) == self._owner:
                    self.own_calls.add(entries)
                if self.between_steps is not None:
                    self.between_steps()
        for late in self._markets:
            late.use(late.backlog)
            self._note(late)

    def tidy(self, dirty: Iterable[int], *, commands: int, entries: int, local_ms: int) -> None:
        """Pack old entries, and the pending ones that have piled up in the ``dirty`` markets. The
        counts are those of the whole replica.
        """
        self.tidy_at = commands + entries + self.windows.tidy
        self.is_old |= max(commands, entries) > self.windows.young
        if not self.is_old:
            return
        for index in dirty:  # this matches nothing, so each market has all the room
            self._set_aside(self._markets[index], local_ms)
            self._to_visit[index] = None
        below_hlc = hlc_at(max(0, local_ms - self.windows.recent_ms))
        for author in list(self.growing):
            log, limit = self._logs[author], self._delivery.applied_length(author)
            packed = log.pack(
                limit=limit, below_hlc=below_hlc, kept_bytes=self.windows.recent_bytes
            )
            if key_of_log(author) == self._owner:
                self.own_calls.add(packed)
            if log.packed_length == log.length:
                del self.growing[author]
        for _ in range(min(TIDIED_MARKETS, len(self._markets))):
            self._next_tidied = (self._next_tidied + 1) % len(self._markets)
            self._to_visit[self._next_tidied] = None

    def void(self, key: MergeKey) -> None:
        """Void a delivered entry and its successors, in all markets."""
        for late in self._markets:
            late.void(key)
            self._note(late)

    def set_aside(self, dirty: Iterable[int], local_ms: int, *, at_once: bool = False) -> None:
        """Leave only those changes pending that one step can apply in place. The markets with the
        least work come first. With ``at_once``, the step has no limit, and no entry needs to bypass
        a backlog, since its replay follows.
        """
        room = Room(self.windows.in_place)
        for late in sorted(map(self._markets.__getitem__, dirty), key=attrgetter("work_in_place")):
            if not at_once:
                self._set_aside(late, local_ms, room)
            elif late.work_in_place > self.windows.in_place:
                late.set_all_aside()
                self._note(late)
            self._to_visit[late.live.index] = None

    def _set_aside(self, late: LateChanges, local_ms: int, room: Room | None = None) -> None:
        room, writer = room or Room(self.windows.in_place), self._deferrals.writer
        late.set_aside(room, writer=writer, own_log=self._own_log(), local_ms=local_ms)
        self._note(late)

    def _note(self, late: LateChanges) -> None:
        if late.is_waiting:
            self._waiting[late] = None
        elif late in self._waiting:
            del self._waiting[late]
            self._deferrals.on_applied(late.live)

    # ---------------------------------------------------------------- replays

    @property
    def has_work(self) -> bool:
        """Whether a market has a backlog, or a repair is not reported yet."""
        return bool(self._waiting or self._unreported)

    @property
    def is_replaying(self) -> bool:
        return self._next_replaying() is not None

    def is_replaying_since(self, began_us: int) -> bool:
        """Return whether a replay is running that had begun by this time."""
        return any(late.is_replaying and late.began_us <= began_us for late in self._waiting)

    def is_voiding(self, author: LogId) -> bool:
        """Return whether a book may still have void entries of this author."""
        return any(author in late.backlog.voids for late in self._waiting)

    def may_set_aside(self, indices: Iterable[int]) -> bool:
        """Return whether this process's pending entries in these markets may need a replay."""
        markets = map(self._markets.__getitem__, indices)
        return bool(self._waiting) or any(late.work_in_place == NEVER for late in markets)

    @property
    def holds_own_entries(self) -> bool:
        """Whether entries of the writer are in a backlog, as after a recovery."""
        return any(map(self._is_urgent, self._waiting))

    def _is_urgent(self, late: LateChanges) -> bool:
        """Return whether a replay must not be deferred, since ``submit`` waits for it."""
        return self._deferrals.writer in late.backlog.keys

    def due_times_us(self) -> list[int]:
        """Return the times at which ``follow`` may have something to do."""
        idle = [late for late in self._waiting if not late.is_replaying]
        if self._unreported or any(map(self._is_urgent, idle)):
            return [0]
        return [self._deferrals.due_us(late.live) for late in idle]

    def follow(self, moment: Moment, *, at_once: bool) -> list[Update]:
        """Begin the replays that need not wait, complete the short ones, and pack the markets that
        are due. With ``at_once``, complete all replays. Call this after the live markets have
        applied entries.
        """
        updates, self._unreported = self._unreported, []
        room = Room(self.windows.in_place)
        for late in list(self._waiting):
            updates += self._replay(late, moment, room, at_once=at_once)
        room = Room(NEVER if at_once else self.windows.in_place)
        for index in list(self._to_visit):
            if room.left <= 0:
                break
            del self._to_visit[index]
            updates.append(self._pack_if_due(self._markets[index], moment, room))
        return [update for update in updates if update is not None]

    def step(self, moment: Moment) -> list[Update]:
        """Advance the running replays by one short step. The markets take turns."""
        if (late := self._next_replaying()) is None:
            return []
        waited_us = max(0, moment.now_us - max(self._stepped_us, late.began_us))
        self._stepped_us, step = moment.now_us, self.windows.step
        room = Room(step + min(waited_us // US_PER_WORK, MAX_EXTRA_STEPS * step))
        updates: list[Update | None] = []
        while late is not None and room.left > 0:
            self._waiting[late] = self._waiting.pop(late)
            updates += self._step(late, moment, room)
            late = self._next_replaying()
        return [update for update in updates if update is not None]

    def _next_replaying(self) -> LateChanges | None:
        return next((late for late in self._waiting if late.is_replaying), None)

    def _replay(
        self, late: LateChanges, moment: Moment, room: Room, *, at_once: bool
    ) -> list[Update | None]:
        updates: list[Update | None] = []
        while late.is_waiting:
            is_short = False
            if not late.is_replaying:
                may_wait = not (at_once or self._is_urgent(late))
                if may_wait and self._deferrals.defer(late.live, moment.now_us):
                    break
                self._deferrals.hold(late.live, moment.now_us)
                is_short = room.take(late.begin(moment.now_us, watched=moment.watched))
            if not (at_once or is_short):
                break
            while late.is_replaying:
                updates += self._step(late, moment, Room(self.windows.step))
                if self.between_steps is not None:
                    self.between_steps()
        return updates

    def _step(self, late: LateChanges, moment: Moment, room: Room) -> list[Update | None]:
        live = late.live
        self._set_aside(late, moment.local_ms)
        is_deep = live.needs_deep_replay
        if is_deep:
            self._deferrals.on_step(live, is_last=False)
        try:
            if not late.advance(room, watched=moment.watched):
                return []
            self._set_aside(late, moment.local_ms)
            update = late.swap(watched=moment.watched, record_from=moment.record_from)
        except Exception as error:
            if late.has_failed:
                raise  # a bug rather than corrupt memory
            late.has_failed = True
            room.left = 0
            return [self._repairs.after_history_error(live, error)]
        room.left -= self.windows.market + live.engine.position
        self._deferrals.on_applied(live)
        self._note(late)
        if late.is_waiting:
            self._deferrals.hold(live, late.began_us)
        if is_deep:
            self._deferrals.on_step(live, is_last=True)
        self._on_replayed(live)
        return [update, self._pack_if_due(late, moment, room)]

    def _pack_if_due(self, late: LateChanges, moment: Moment, room: Room) -> Update | None:
        position = late.history.packable_position(moment.local_ms, market_count=len(self._markets))
        update = self._pack(late, position, work=room.left, watched=moment.watched)
        if position is not None and not late.is_replaying:
            room.left -= self.windows.market + position
        return update

    def _pack(
        self, late: LateChanges, position: int | None, *, work: int, watched: bool
    ) -> Update | None:
        if position is None or late.is_replaying:
            return None
        try:
            return late.history.pack(position, work=work, watched=watched)
        except Exception as error:
            return self._repairs.after_engine_error(late.live, error, watched=watched)

    # ---------------------------------------------------------------- summaries

    @property
    def spare_count(self) -> int:
        """The number of live commands that ``pack_spare`` would pack."""
        return sum(
            position - late.live.engine.first_position
            for late in self._markets
            if (position := late.history.position_keeping(self.windows.least_kept)) is not None
        )

    def pack_spare(self) -> Iterator[None]:
        """Pack what the markets of a closed peer keep for late orders, since each start would match
        that again. Yields after each market.
        """
        self.is_old = True
        for late in self._markets:
            position = late.history.position_keeping(self.windows.least_kept)
            self._pack(late, position, work=NEVER, watched=False)
            yield

    def command_counts(self) -> tuple[int, int]:
        """Return the number of commands in segments, and that in live engines."""
        histories = [late.history for late in self._markets]
        packed_count = sum([history.segments.command_count for history in histories])
        return packed_count, sum([history.command_count for history in histories]) - packed_count

    @property
    def unverified_count(self) -> int:
        """The number of packed commands that ``verify`` has yet to match."""
        all_segments = [late.history.segments for late in self._markets]
        return sum(
            segments.command_count - segments.all[segments.verified_count].start
            for segments in all_segments
            if segments.verified_count < len(segments.all)
        )

    def verify(self) -> Iterator[int]:
        """Match the segments that were cut from live engines again, and repair a market whose
        results differ. Yields after each step. The replica may change between two.
        """
        for history in [late.history for late in self._markets]:
            while (segments := history.segments).verified_count < len(segments.all):
                try:
                    yield from segments.verify_next()
                except Exception as error:
                    if segments is history.segments:
                        self._repair_for_read(history.live, error)
                    break

    def summarize(self) -> Iterator[bytes]:
        """Return the records of the replica's summary. No change may be pending."""
        heads = {}
        for author, log in self._logs.items():
            head, length = self._frontier.get(author), self._delivery.applied_length(author)
            if 0 < length < head.length:
                head = head._replace(length=length, head_id=log.begin_at(length).head_id)
            if length:
                heads[log] = head
        markets = {late.live: late.history.segments for late in self._markets}
        return summarize(heads, markets, self.own_calls, self._owner)

    # ---------------------------------------------------------------- rechecks and repairs

    def rechecks(self, of_engines: Sequence[BookRecheck], below_hlc: int) -> list[Recheck]:
        """Return the rechecks at a cut, given those that would cover only the live engines."""
        packed = [late.history for late in self._markets if late.live.unsealed_past]
        if not packed:
            return [*of_engines]
        lengths = {
            author: min(log.length_below(below_hlc), self._delivery.applied_length(author))
            for author, log in self._logs.items()
        }
        logs = LogsAtCut(self._logs, lengths, self._table, packed)
        return [
            PackedRecheck(late.history, recheck.suspect, logs, self._repair)
            if late.history in packed
            else recheck
            for late, recheck in zip(self._markets, of_engines, strict=True)
        ]

    def _repair_for_read(self, live: MarketReplica, error: Exception) -> None:
        self._unreported.append(self._repairs.after_history_error(live, error))
        for callback in self.repair_callbacks:
            callback()

    def _repair(
        self, live: MarketReplica, sound: Segments, lengths: Mapping[LogId, int]
    ) -> Update | None:
        """Give a market the ``sound`` segments, which cover each log up to its length."""
        late = self._markets[live.index]
        if live.order.has_changed:
            late.set_all_aside()
        missing = {
            log: range(lengths.get(author, 0), self._delivery.applied_length(author))
            for author, log in self._logs.items()
        }
        update = repair(late, sound, missing, self._table, watched=self._is_watched())
        self._note(late)
        return update
