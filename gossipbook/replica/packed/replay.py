"""The deep replay: builds new segments beside a market's old ones, in short steps.

    old   segment | segment | segment | live engine ...      serves reads, and takes new entries
    new   segment | SEGMENT | SEGM                           old rows merged with the backlog
                                  ^ cursor

It is ready once few commands follow the cursor. One step then applies those, and swaps.

For a subscriber, each new segment is compared with the commands that it replaces. If it has the
same commands and results as an old one, that is not even decoded.
"""

from collections.abc import Callable, Generator, Iterator, Mapping
from functools import cache
from itertools import takewhile
from operator import is_

from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.undone import changed_between
from gossipbook.log.entry import MergeKey
from gossipbook.log.merge import log_of
from gossipbook.log_ids import LogId
from gossipbook.replica.market import Changes, Update
from gossipbook.replica.packed.backlog import Backlog, BacklogReader
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.rows import (
    END,
    START,
    Row,
    count_through,
    entries_of,
    key_of,
    play,
    rows_of,
    split,
)
from gossipbook.replica.packed.segment import Segment
from gossipbook.replica.packed.segments import Segments

Source = Callable[[], tuple[MatchingEngine, int]]
"""Returns the engine that has some old commands, and the position of the first one."""


class SegmentWriter:
    """Matches rows, and appends them to ``segments``."""

    def __init__(self, segments: Segments) -> None:
        self.segments = segments
        self.engine = segments.as_past.next_engine()
        """The engine that follows the segments. It has no commands between two writes."""

    @property
    def size(self) -> int:
        return self.segments.size_after(self.engine)

    def write(
        self, rows: list[Row], same: Segment | None = None
    ) -> Generator[int, None, MatchingEngine]:
        """Append one segment, unless there are no rows, and return the engine with its history.
        ``same`` is an old segment with these rows. Yields the work of each step.
        """
        engine, step = self.engine, self.segments.windows.step
        for at in range(0, len(rows), step):
            part = rows[at : at + step]
            play(engine, part)
            yield len(part)
        if rows:
            segments = self.segments
            self.engine = segments.append(engine, rows, same)
            if segments.verified_count == len(segments.all) - 1:
                segments.verified_count += 1
            yield len(rows)
        return engine


class Replay:
    """One deep replay of a market. With ``compares``, it collects the events that change.

    The live engine must keep its commands up to ``cursor`` as they are, and must not be packed.
    """

    def __init__(self, history: PackedHistory, backlog: Backlog, *, compares: bool) -> None:
        assert backlog.mark is not None, "there is nothing to replay"
        self._history = history
        self._live = history.live
        self.generation = history.live.generation
        """The live engine that the replay reads. It is void once the market has another."""
        self.changes = Changes([], []) if compares else None
        self._redated: set[Key] = set()
        self._changed_from: int | None = None  # the index of the first command that changes
        old = history.segments.all
        kept_count = history.segments.first_reaching(backlog.mark)
        self.cursor = old[kept_count - 1].last_key if kept_count else START
        self.size = history.command_count - (old[kept_count - 1].end if kept_count else 0)
        """The number of old commands that the replay matches again."""
        self._reader = BacklogReader(backlog, spare_count=self.size + backlog.row_count)
        self._steps = self._run(kept_count)

    def advance(self, work: int) -> int:
        """Do about this much work, and return the rest. Some is left only if ``swap`` is next."""
        for spent in self._steps:
            if spent is None or (work := work - spent) <= 0:
                break
        return work

    def _run(self, kept_count: int) -> Iterator[int | None]:
        """Yield the work of each step, and None whenever the replay is ready."""
        old = self._history.segments
        self._writer = SegmentWriter((yield from old.prefix(kept_count)))
        for segment in old.all[kept_count:]:
            yield from self._replace_segment(segment)
        while True:
            self._reader.admit(self.cursor)
            live_count = self._live.engine.position - self._live_position()
            spare = live_count + self._reader.remaining_count - old.windows.kept
            if 2 * spare < self._writer.size:
                yield None
            else:
                is_mixed = live_count > 0 and self._reader.remaining_count > 0
                limit = min(self._writer.size, (spare + 1) // 2 if is_mixed else spare)
                yield from self._replace_live_commands(limit)

    def _replace_segment(self, segment: Segment) -> Iterator[int]:
        rows, done = segment.rows(), 0

        @cache
        def decoded() -> MatchingEngine:
            return segment.decode(self._history.segments.market)

        def source(first: int) -> Source:
            return lambda: (decoded(), decoded().first_position + first)

        while self.cursor < segment.last_key:
            self._reader.admit(self.cursor)
            late, is_all = self._reader.take(segment.last_key, self._writer.size)
            self.cursor = segment.last_key if is_all else key_of(late[-1])
            old = rows[done : count_through(rows, self.cursor)]
            merged = self._merge(old, late, segment.start + done)
            if not late and len(merged) == len(rows):
                yield from self._rewrite(segment, rows, source(0))
            else:
                yield from self._write(merged, old, source(done))
            done += len(old)

    def _replace_live_commands(self, limit: int) -> Iterator[int]:
        live, first = self._live, self._live_position()
        old = rows_of(live.order.applied_between(first, first + limit), live.revision)
        is_last = first + len(old) == live.engine.position
        late, is_all = self._reader.take(END if is_last else key_of(old[-1]), limit)
        self.cursor = key_of(max(old[-1:] + late[-1:]) if is_all else late[-1])
        old = old[: count_through(old, self.cursor)]
        merged = self._merge(old, late, live.offset + first)
        yield from self._write(merged, old, lambda: (live.engine, first))

    def _live_position(self) -> int:
        """Return the position of the live engine's first command after the cursor."""
        return self._live.order.position_after(self.cursor, end=self._live.engine.position)

    def _merge(self, old: list[Row], late: list[Row], start: int) -> list[Row]:
        """Return the valid rows among these. ``start`` is the index of the first old one."""
        voids = self._reader.voids
        valid, late = _without_void(old, voids), _without_void(late, voids)
        merged = sorted(valid + late) if late else valid
        if self._changed_from is None and (late or len(valid) < len(old)):
            self._changed_from = start + sum(takewhile(bool, map(is_, old, merged)))
        return merged

    def _rewrite(self, segment: Segment, rows: list[Row], source: Source) -> Iterator[int]:
        """Match the rows of an old segment again."""
        if self._redated:
            self._redated.intersection_update(self._writer.engine.initial_keys())
        engine = yield from self._writer.write(rows, segment)
        is_same = self._writer.segments.all[-1].has_results_of(segment) and not self._redated
        if self.changes is not None and not is_same:
            old_engine, first = source()
            yield len(rows)
            self._compare(old_engine, range(first, first + len(rows)), engine)
            yield len(rows)

    def _write(self, rows: list[Row], old: list[Row], source: Source) -> Iterator[int]:
        """Append segments with these rows, which replace the ``old`` ones."""
        pieces, done = [*split(rows, self._writer.size)] or [[]], 0
        for piece in pieces:
            engine = yield from self._writer.write(piece)
            end = len(old) if piece is pieces[-1] else count_through(old, key_of(piece[-1]))
            if self.changes is not None:
                old_engine, first = source()
                self._compare(old_engine, range(first + done, first + end), engine)
            yield 1 + end - done
            done = end

    def _compare(self, old: MatchingEngine, positions: range, new: MatchingEngine) -> None:
        assert self.changes is not None
        old_events, new_events = changed_between(old, positions, new, self._redated)
        self.changes.old.extend(old_events)
        self.changes.new.extend(new_events)

    def swap(self, *, watched: bool, record_from: int) -> tuple[Update | None, Backlog]:
        """Give the market the new history. Return its update, and what came too late for it."""
        live, old_engine, first = self._live, self._live.engine, self._live_position()
        old = rows_of(live.order.applied_between(first, old_engine.position), live.revision)
        self._reader.admit(self.cursor)
        late, _ = self._reader.take(END, self._reader.remaining_count + 1)
        rows = self._merge(old, late, live.offset + first)
        old_count = self._history.command_count
        changed_from = old_count if self._changed_from is None else self._changed_from
        live.latest_undo = old_count - changed_from
        self._history.reads.segments = segments = self._writer.segments
        live.continue_in(
            self._writer.engine,
            segments.as_past,
            entries_of(rows, live.revision),
            undone_count=live.undone_count + live.latest_undo,
            record_from=record_from,
        )
        if watched:
            self._compare(old_engine, range(first, old_engine.position), live.engine)
        old_engine.retire(is_final=False)
        update = live.report(changed_from, self.changes or Changes([], []), watched=watched)
        self._steps = iter(())  # which refers to this object
        return update, self._reader.rest()


def _without_void(rows: list[Row], voids: Mapping[LogId, MergeKey]) -> list[Row]:
    if not voids:
        return rows
    return [row for row in rows if (key := key_of(row)) < voids.get(log_of(key), END)]
