"""The repair of packed history (``replica/repairs.py``), in one step.

It treats the logs' entries as if they had just arrived late: they go into a backlog, and an
ordinary deep replay merges that. Only the update is computed differently, since the replay cannot
compare its results with segments that may be unreadable.
"""

from collections import deque
from collections.abc import Mapping
from contextlib import suppress

from gossipbook.book.events import Event, net_change
from gossipbook.book.rollbacks import with_reason
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import MergeKey
from gossipbook.replica.listed_markets import ListedMarkets
from gossipbook.replica.market import NEVER, Changes, Update
from gossipbook.replica.packed.from_logs import fill_backlogs
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.late_changes import LateChanges
from gossipbook.replica.packed.replay import Replay
from gossipbook.replica.packed.rows import START, count_through
from gossipbook.replica.packed.segments import Segments


def repair(
    late: LateChanges,
    sound: Segments,
    missing: Mapping[AuthorLog, range],
    table: ListedMarkets,
    *,
    watched: bool,
) -> Update | None:
    """Give a market the ``sound`` segments, merged with those ``missing`` entries of each log that
    were applied. The others become its backlog anew. No change may be pending in the live market.
    """
    history, live = late.history, late.live
    emitted = _emitted(history) if watched else []
    expired = [*live.expired]
    applied, waiting = late.backlog.emptied(), late.backlog.emptied()
    for log, seqs in missing.items():
        split = min(seqs.stop, late.backlog.first_seqs.get(log.author, seqs.stop))
        for backlog, part in (
            (applied, range(seqs.start, split)),
            (waiting, range(split, seqs.stop)),
        ):
            deque(fill_backlogs({live.index: backlog}, log, part, table), maxlen=0)
    late.use(waiting)
    history.reads.segments, past = sound, sound.as_past
    undone_count = live.undone_count
    live.continue_in(past.next_engine(), past, (), undone_count=undone_count, record_from=NEVER)
    if applied.mark is None:
        live.report(0, Changes([], []), watched=False)
    else:
        replay = Replay(history, applied, compares=False)
        replay.advance(NEVER)
        replay.swap(watched=False, record_from=NEVER)
    if not watched:
        return None
    old: list[Event] = []
    for after, through, events in emitted:
        if events is None:  # unreadable, but the corruption came later than its events
            events = history.reads.events(_index(history, after), _index(history, through))
        old += events
    undone, new = net_change([*old, *expired], history.as_update().events)
    reasons = with_reason(undone, "repaired")
    live.busted_count += len(reasons)
    return Update(live.symbol, 0, undone, new, reasons=reasons) if undone or new else None


def _emitted(history: PackedHistory) -> list[tuple[MergeKey, MergeKey, list[Event] | None]]:
    """Return the keys between which each part of a history lies, and its events if readable."""
    segments = history.segments
    parts = [(segment.last_key, segment.start, segment.end) for segment in segments.all]
    parts.append((history.live.order.last_key or START, segments.command_count, NEVER))
    emitted, after = [], START
    for through, start, end in parts:
        events = None
        with suppress(Exception):
            events = history.reads.events(start, end)
        emitted.append((after, through, events))
        after = through
    return emitted


def _index(history: PackedHistory, key: MergeKey) -> int:
    """Return the number of a market's commands up to and including the entry with this key."""
    live, segments = history.live, history.segments
    if (number := segments.first_reaching(key)) < len(segments.all):
        segment = segments.all[number]
        return segment.start + count_through(segment.rows(), key)
    return live.offset + live.order.position_after(key, end=live.engine.position)
