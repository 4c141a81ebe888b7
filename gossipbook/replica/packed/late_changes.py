"""One market's deep changes: decides what goes to its backlog, and runs the replay of that."""

from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry, MergeKey
from gossipbook.log.ids import LogId, located
from gossipbook.log.merge import merge_key
from gossipbook.replica.market import NEVER, Update
from gossipbook.replica.packed.backlog import Backlog
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.replay import Replay
from gossipbook.replica.packed.rows import rows_of

WORK_PER_NEW_COMMAND = 8
"""What a replay adds to a step for each new command in the live engine, so that it catches up."""


class Room:
    """The work that one step may still do, in commands. All markets share it."""

    def __init__(self, work: int) -> None:
        self.left = work

    def take(self, work: int) -> bool:
        """Reserve this much work if it fits, and return whether it does."""
        if work > self.left:
            return False
        self.left -= work
        return True


class LateChanges:
    """The backlog and the running replay of one market. To that, it is ``Backlogged``."""

    def __init__(self, history: PackedHistory) -> None:
        self.history = history
        self.live = history.live
        self._windows = history.segments.windows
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
        self._update_market()

    def _update_market(self) -> None:
        self.live.backlog = self if self.is_waiting else None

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
            self._update_market()

    def set_aside(
        self, room: Room, *, writer: PeerId | None, own_log: LogId, local_ms: int
    ) -> None:
        """Move the pending changes to the backlog, unless they all fit in place, and in the room.

        Fresh entries bypass it if they can; the replay would undo older ones again. The writer's
        do so at any age and depth, and those that this process signs even without room.
        """
        if room.take(self.work_in_place):
            return
        live = self.live
        end = live.engine.position  # then the position to which the bypassing entries roll back
        for run in self._take_pending().values():
            rows, first = rows_of(run, live.revision), run[0]
            position = min(end, live.order.position_of(merge_key(first), end=end))
            work = len(rows) + end - position
            is_fresh = first.time_ms >= local_ms - self._windows.recent_ms
            if self.backlog.concerns(first.author) or merge_key(first) <= self._fixed_key:
                bypasses = False
            elif first.key == writer:
                bypasses = room.take(work) or first.author == own_log
            else:
                bypasses = is_fresh and live.is_shallow(first) and room.take(work)
            if bypasses:
                end = position
                live.waiting_commands += len(rows)
                for entry in run:
                    live.order.add(entry)
            else:
                self.backlog.add(rows)
        self._update_market()

    def set_all_aside(self) -> None:
        """Move all pending changes to the backlog."""
        for run in self._take_pending().values():
            self.backlog.add(rows_of(run, self.live.revision))
        self._update_market()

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

    @property
    def work_in_place(self) -> int:
        """The commands that the live market would roll back and add to apply all its pending
        changes by itself; ``NEVER`` if it cannot.
        """
        order, end = self.live.order, self.live.engine.position
        if order.mark is None:
            return 0
        if self.is_waiting or order.has_removals or order.mark <= self._fixed_key:
            return NEVER
        return self.live.waiting_commands + end - order.changed_position(end=end)

    @property
    def _fixed_key(self) -> MergeKey:
        """The key up to which commands are packed, or have been read by the replay."""
        packed = self.history.packed_key
        return packed if self._replay is None else max(packed, self._replay.cursor)

    @property
    def mark(self) -> MergeKey:
        assert self.backlog.mark is not None, "the backlog is empty"
        return self.backlog.mark

    @property
    def waiting_count(self) -> int:
        return self.backlog.row_count

    @property
    def rollback_cost(self) -> int:
        """Like ``MarketReplica.rollback_cost``. A packed command counts with one order change."""
        mark, segments, engine = self.mark, self.history.segments, self.live.engine
        cost = engine.replay_cost_from(self.live.order.position_of(mark, end=engine.position))
        if (first := segments.first_reaching(mark)) < len(segments.all):
            cost += 2 * (segments.command_count - segments.all[first].start)
        return cost

    # ---------------------------------------------------------------- the replay

    @property
    def is_replaying(self) -> bool:
        return self._replay is not None

    def begin(self, now_us: int, *, watched: bool) -> int:
        """Begin the replay of the backlog, and return about how much work it is."""
        self.began_us = now_us
        book_work = self._windows.market + self.live.engine.first_position
        return self._start(watched).size + self.waiting_count + book_work

    def _start(self, watched: bool) -> Replay:
        self._replay = Replay(self.history, self.backlog, compares=watched)
        self._live_position = self.live.engine.position
        return self._replay

    def advance(self, room: Room, *, watched: bool) -> bool:
        """Continue the replay within the room, and return whether it is ready for ``swap``."""
        replay, position = self._replay, self.live.engine.position
        assert replay is not None, "no replay is running"
        is_repaired = replay.generation != self.live.generation
        if is_repaired or (watched and replay.changes is None):  # or a subscriber has come
            replay = self._start(watched)
        new_count, self._live_position = max(0, position - self._live_position), position
        room.left = replay.advance(room.left + WORK_PER_NEW_COMMAND * new_count)
        return room.left > 0

    def swap(self, *, watched: bool, record_from: int) -> Update | None:
        """End a replay that is ready. Pending changes before its cursor must be set aside."""
        assert self._replay is not None, "no replay is running"
        if self.live.needs_deep_replay:
            self.live.pause_after(self.began_us, 2 * self.rollback_cost)
        update, rest = self._replay.swap(watched=watched, record_from=record_from)
        self.use(rest)
        self.has_failed = False
        return update
