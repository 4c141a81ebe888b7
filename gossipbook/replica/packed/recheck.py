"""The recheck of a packed market, which trusts nothing but the logs in the end.

Most corruption is in the live engine, and a replay from its snapshot finds that at once. But a
wrong order may have been packed since: the snapshot then has it too, and that replay agrees. So
all commands before the cut are then read from the logs, and matched in new segments.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate

from gossipbook.book.digest import MarketDigest
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.ids import LogId
from gossipbook.replica.divergence.book_recheck import (
    MARKET_COST_US,
    BookRecheck,
    Damage,
    damage_between,
)
from gossipbook.replica.listed_markets import ListedMarkets
from gossipbook.replica.market import CorruptHistory, MarketReplica, Update
from gossipbook.replica.packed.backlog import Backlog, BacklogReader
from gossipbook.replica.packed.from_logs import fill_backlogs
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed.replay import SegmentWriter
from gossipbook.replica.packed.rows import END, START
from gossipbook.replica.packed.segments import Segments

COMMAND_COST_US = 20
"""The estimated time to read a command from a page, and to match and pack it."""


class LogsAtCut:
    """The commands in the first entries of each log, read once for the rechecks of all markets."""

    def __init__(
        self,
        logs: Mapping[LogId, AuthorLog],
        lengths: Mapping[LogId, int],
        table: ListedMarkets,
        histories: Sequence[PackedHistory],
    ) -> None:
        self._logs = logs
        self.lengths = lengths
        self.backlogs = {
            history.live.index: Backlog(history.segments.windows.chunk) for history in histories
        }
        self.steps = self._read(table)

    def _read(self, table: ListedMarkets) -> Iterator[int]:
        for author, length in self.lengths.items():
            for entries in fill_backlogs(self.backlogs, self._logs[author], range(length), table):
                yield sum([max(len(entry.payload) // 8, 2) for entry in entries])

    @property
    def is_cut_by_fork(self) -> bool:
        return any(self._logs[author].length < length for author, length in self.lengths.items())


class PackedRecheck:
    """A ``Recheck`` of one market, whose digest at the cut is ``suspect``. ``repair`` gives the
    market new segments, which cover each log up to a length.
    """

    def __init__(
        self,
        history: PackedHistory,
        suspect: MarketDigest,
        logs: LogsAtCut,
        repair: Callable[[MarketReplica, Segments, Mapping[LogId, int]], Update | None],
    ) -> None:
        self.market = live = history.live
        self._logs = logs
        self._repair = repair
        self._of_engine = BookRecheck(live, [*live.order], live.engine.digest())
        self.is_from_logs = False
        """Whether the live engine has passed, so that the result is that of the logs."""
        old = history.segments
        self._writer = SegmentWriter(Segments(old.market, windows=old.windows))
        self._suspect = suspect
        self._steps = self._run()

    def step(self, command_count: int) -> bool:
        if not self.is_from_logs:
            with suppress(CorruptHistory):
                if not self._of_engine.step(command_count):
                    return False
                if self._of_engine.damage() and not self._of_engine.is_outdated:
                    return True
            self.is_from_logs = True
            return False
        return all(spent < command_count for spent in accumulate(self._steps))

    def _run(self) -> Iterator[int]:
        yield from self._logs.steps
        reader = BacklogReader(self._logs.backlogs.pop(self.market.index))
        reader.admit(START)
        while reader.remaining_count:
            rows, _ = reader.take(END, self._writer.size)
            yield from self._writer.write(rows)

    @property
    def cost_us(self) -> int:
        return MARKET_COST_US + COMMAND_COST_US * self._writer.segments.command_count

    def damage(self) -> Damage | None:
        if not self.is_from_logs:
            return self._of_engine.damage()
        if self._logs.is_cut_by_fork:
            return None  # the cut had other entries
        return damage_between(self._suspect, self._writer.engine.digest())

    @property
    def can_swap(self) -> bool:
        return self.is_from_logs or self._of_engine.can_swap

    def swap(self, *, watched: bool) -> Update | None:
        if not self.is_from_logs:
            return self._of_engine.swap(watched=watched)
        return self._repair(self.market, self._writer.segments, self._logs.lengths)
