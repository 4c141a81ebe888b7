"""The deep replay: builds new segments beside a market's old ones, in short steps.

    old   segment | segment | segment | live engine ...      serves reads, and takes new entries
    new   segment | SEGMENT | SEGM                           old rows merged with the backlog
                                  ^ cursor

It is ready once few commands follow the cursor. One step then applies those, and swaps.

Each segment has a snapshot of the book. So if late orders have enlarged that, several old segments
become one, or the snapshots would grow with the product of both counts.

For a subscriber, each new segment is compared with the commands that it replaces. If it has the
same commands and results as an old one, that is not even decoded.
"""

from collections.abc import Callable, Generator, Iterator, Mapping
from functools import partial
from itertools import takewhile
from operator import is_

from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.reports import Reports
from gossipbook.book.undone import changed_between
from gossipbook.log.entry import MergeKey
from gossipbook.log.ids import LogId
from gossipbook.log.merge import log_of
from gossipbook.replica.market import Changes, Update
from gossipbook.replica.packed.backlog import Backlog, BacklogReader
from gossipbook.replica.packed.blocks import decode_range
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

Source = Callable[[range], Reports]
"""Returns a history that has the old commands with these indices."""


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
            segment = yield from segments.pack_next(engine, engine.position, same)
            self.engine = segments.append(segment, engine)
            if segments.verified_count == len(segments.all) - 1:
                segments.verified_count += 1
            yield self.engine.first_position // 2
            engine.retire(is_final=False)
            yield len(rows) // 8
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
        group: list[Segment] = []
        for segment in old.all[kept_count:]:
            group.append(segment)
            is_long = 4 * (segment.end - group[0].start) >= 3 * self._writer.size
            if is_long or segment is old.all[-1]:
                yield from self._replace_segments(group)
                group = []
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

    def _replace_segments(self, group: list[Segment]) -> Iterator[int]:
        """Replace consecutive old segments, as if they were one."""
        blocks = [block for segment in group for block in segment.blocks]
        source = partial(decode_range, blocks, self._history.segments.market)
        rows, done, last_key = list[Row](), 0, group[-1].last_key
        for block in blocks:
            rows += block.rows()
            yield (block.end - block.start) // 8
        while self.cursor < last_key:
            self._reader.admit(self.cursor)
            late, is_all = self._reader.take(last_key, self._writer.size)
            self.cursor = last_key if is_all else key_of(late[-1])
            old, start = rows[done : count_through(rows, self.cursor)], group[0].start + done
            merged = self._merge(old, late, start)
            if not late and len(merged) == len(rows) == len(group[0]):
                yield from self._rewrite(group[0], rows, source)
            else:
                yield from self._write(merged, old, source, start)
            done += len(old)

    def _replace_live_commands(self, limit: int) -> Iterator[int]:
        live, first = self._live, self._live_position()
        old = rows_of(live.order.applied_between(first, first + limit), live.revision)
        is_last = first + len(old) == live.engine.position
        late, is_all = self._reader.take(END if is_last else key_of(old[-1]), limit)
        self.cursor = key_of(max(old[-1:] + late[-1:]) if is_all else late[-1])
        old = old[: count_through(old, self.cursor)]
        merged = self._merge(old, late, live.offset + first)
        yield from self._write(merged, old, lambda _: live.engine, live.offset + first)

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
            yield from self._compare_in_steps(rows, engine, rows, source, segment.start)

    def _write(self, rows: list[Row], old: list[Row], source: Source, start: int) -> Iterator[int]:
        """Append segments with these rows, which replace the ``old`` ones from index ``start``."""
        for piece, replaced in _pair(rows, old, self._writer.size):
            engine = yield from self._writer.write(piece)
            if self.changes is not None:
                yield from self._compare_in_steps(piece, engine, replaced, source, start)
            start += len(replaced)
            yield 1 + len(replaced) // 8

    def _compare_in_steps(
        self, rows: list[Row], engine: MatchingEngine, old: list[Row], source: Source, start: int
    ) -> Iterator[int]:
        """Compare all ``rows`` of an engine with the ``old`` ones, which begin at ``start``."""
        new_start = engine.offset + engine.first_position
        for piece, replaced in _pair(rows, old, self._history.segments.windows.segment):
            old_indices = range(start, start := start + len(replaced))
            new_indices = range(new_start, new_start := new_start + len(piece))
            self._compare(source(old_indices), old_indices, engine, new_indices)
            yield max(len(piece), len(replaced))

    def _compare(self, old: Reports, old_indices: range, new: Reports, new_indices: range) -> None:
        assert self.changes is not None
        old_events, new_events = changed_between(old, old_indices, new, new_indices, self._redated)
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
            old_indices = range(old_engine.offset + first, old_count)
            new_indices = range(segments.command_count, self._history.command_count)
            self._compare(old_engine, old_indices, live.engine, new_indices)
        old_engine.retire(is_final=False)
        update = live.report(changed_from, self.changes or Changes([], []), watched=watched)
        self._steps = iter(())  # which refers to this object
        return update, self._reader.rest()


def _pair(rows: list[Row], old: list[Row], size: int) -> Iterator[tuple[list[Row], list[Row]]]:
    """Split rows as ``split`` does, and yield each piece with the old rows that it replaces."""
    pieces, done = [*split(rows, size)] or [[]], 0
    for piece in pieces:
        end = len(old) if piece is pieces[-1] else count_through(old, key_of(piece[-1]))
        yield piece, old[done:end]
        done = end


def _without_void(rows: list[Row], voids: Mapping[LogId, MergeKey]) -> list[Row]:
    if not voids:
        return rows
    return [row for row in rows if (key := key_of(row)) < voids.get(log_of(key), END)]
