"""One market's deep changes: decides what goes to its backlog, and runs the replay of that."""

from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry, MergeKey
from gossipbook.log.merge import merge_key
from gossipbook.log_ids import LogId, located
from gossipbook.replica.market import Update
from gossipbook.replica.packed.backlog import Backlog
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.replay import Replay
from gossipbook.replica.packed.rows import START, rows_of

WORK_PER_NEW_COMMAND = 8
"""What a replay adds to a step for each new command in the live engine, so that it catches up."""

US_PER_WORK = 12
MAX_EXTRA_STEPS = 12
"""A step also grows with the time since the previous one, so that a replay gets about a quarter of
an event loop that other tasks block. It grows by this many usual steps at most.
"""


class LateChanges:
    """The backlog and the running replay of one market. To ``Deferrals``, it is ``Waiting``."""

    has_pending_seal = False

    def __init__(self, history: PackedHistory, *, free_undo: int) -> None:
        self.history = history
        self.live = history.live
        self._windows = history.segments.windows
        self._free_undo = free_undo
        self.backlog = Backlog(self._windows.chunk)
        self._replay: Replay | None = None
        self._live_position = 0  # at the replay's previous step
        self.began_us = 0
        """When the latest replay began."""
        self.has_failed = False
        """Whether a replay has raised an error since the latest swap."""

    # ---------------------------------------------------------------- the backlog

    @property
    def is_waiting(self) -> bool:
        return self.backlog.mark is not None

    def use(self, backlog: Backlog) -> None:
        """Replace the backlog, and end any replay of the previous one."""
        self.backlog, self._replay = backlog, None
        self.live.backlog_mark = backlog.mark

    def void(self, key: MergeKey) -> None:
        """Void an entry and its successors, if this market has any of them."""
        _, signer, number = key
        author, seq = located(signer, number)
        unpacked = self.live.order.entries_from(0)
        if (
            author in self.backlog.first_seqs
            or self.history.segments.length_of(author) > seq
            or any(entry.author == author and entry.seq >= seq for entry in unpacked)
        ):
            self.backlog.void(key)
            self.live.backlog_mark = self.backlog.mark

    def set_aside(self, writer: PeerId | None, local_ms: int) -> None:
        """Move the pending changes to the backlog, unless they all fit in place. The writer's
        entries and other fresh ones bypass it if they can; the replay would undo older ones again.
        """
        if self.fits_in_place():
            return
        live = self.live
        for run in self._take_pending().values():
            rows = rows_of(run, live.revision)
            is_fresh = run[0].time_ms >= local_ms - self._windows.recent_ms
            has_room = live.waiting_commands + len(rows) <= self._windows.in_place
            if (run[0].key == writer or (is_fresh and has_room)) and self._may_bypass_backlog(
                run[0]
            ):
                live.waiting_commands += len(rows)
                for entry in run:
                    live.order.add(entry)
            else:
                self.backlog.add(rows)
        live.backlog_mark = self.backlog.mark

    def set_all_aside(self) -> None:
        """Move all pending changes to the backlog."""
        for run in self._take_pending().values():
            self.backlog.add(rows_of(run, self.live.revision))
        self.live.backlog_mark = self.backlog.mark

    def _take_pending(self) -> dict[LogId, list[Entry]]:
        """Move the pending removals to the backlog, and return the added entries by author."""
        added, removed = self.live.order.take_pending()
        self.live.waiting_commands = 0
        for key in removed:
            self.backlog.void(key)
        runs: dict[LogId, list[Entry]] = {}
        for entry in added:
            runs.setdefault(entry.author, []).append(entry)
        return runs

    def fits_in_place(self) -> bool:
        """Return whether the live market may apply all its pending changes by itself."""
        order, end = self.live.order, self.live.engine.position
        if order.mark is None:
            return True
        if self.is_waiting or order.has_removals or order.mark <= self._fixed_key:
            return False
        undone_count = end - order.changed_position(end=end)
        return self.live.waiting_commands + undone_count <= self._windows.in_place

    def _may_bypass_backlog(self, first: Entry) -> bool:
        if self.backlog.concerns(first.author) or merge_key(first) <= self._fixed_key:
            return False
        return self.live.is_shallow(first)

    @property
    def _fixed_key(self) -> MergeKey:
        """The key up to which commands are packed, or have been read by the replay."""
        packed = self.history.segments.last_key or START
        return packed if self._replay is None else max(packed, self._replay.cursor)

    @property
    def waiting_count(self) -> int:
        return self.backlog.row_count

    @property
    def rollback_cost(self) -> int:
        """Like ``MarketReplica.rollback_cost``. A packed command counts with one order change."""
        mark, segments, engine = self.backlog.mark, self.history.segments, self.live.engine
        if mark is None:
            return 0
        cost = engine.replay_cost_from(self.live.order.position_of(mark, end=engine.position))
        if (first := segments.first_reaching(mark)) < len(segments.all):
            cost += 2 * (segments.command_count - segments.all[first].start)
        return cost

    @property
    def needs_deep_replay(self) -> bool:
        return self.rollback_cost > self._free_undo

    def earliest_apply_us(self) -> int:
        return self.live.paused_until_us if self.needs_deep_replay else 0

    # ---------------------------------------------------------------- the replay

    @property
    def is_replaying(self) -> bool:
        return self._replay is not None

    def begin(self, now_us: int, *, watched: bool) -> bool:
        """Begin the replay of the backlog, and return whether it is short enough for one step."""
        self.began_us = now_us
        return self._start(watched).size + self.waiting_count <= self._windows.in_place

    def _start(self, watched: bool) -> Replay:
        self._replay = Replay(self.history, self.backlog, compares=watched)
        self._live_position = self.live.engine.position
        return self._replay

    def advance(self, waited_us: int, *, watched: bool) -> bool:
        """Do one step of the replay, and return whether it is ready for ``swap``. ``waited_us`` is
        the time since the latest step of any replay began.
        """
        replay, position = self._replay, self.live.engine.position
        assert replay is not None, "no replay is running"
        is_repaired = replay.generation != self.live.generation
        if is_repaired or (watched and replay.changes is None):  # or a subscriber has come
            replay = self._start(watched)
        new_count, self._live_position = max(0, position - self._live_position), position
        step = self._windows.step
        extra = min(max(0, waited_us) // US_PER_WORK, MAX_EXTRA_STEPS * step)
        return replay.advance(step + extra + WORK_PER_NEW_COMMAND * new_count)

    def swap(self, *, watched: bool, record_from: int) -> Update | None:
        """End a replay that is ready. Pending changes before its cursor must be set aside."""
        assert self._replay is not None, "no replay is running"
        if self.needs_deep_replay:
            self.live.pause_after(self.began_us, 2 * self.rollback_cost)
        update, rest = self._replay.swap(watched=watched, record_from=record_from)
        self.use(rest)
        self.has_failed = False
        return update
