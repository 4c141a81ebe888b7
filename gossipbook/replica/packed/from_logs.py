"""Reads the markets' commands from the logs again: at a start, and to check or repair a market."""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import Entry
from gossipbook.replica.listed_markets import ListedMarkets
from gossipbook.replica.packed.backlog import Backlog
from gossipbook.replica.packed.rows import Row

RUN_BYTES = 32_768
"""The size of the entries that one step decodes."""


def fill_backlogs(
    backlogs: Mapping[int, Backlog], log: AuthorLog, seqs: range, table: ListedMarkets
) -> Iterator[list[Entry]]:
    """Add some entries of a log to the backlogs of these markets, by index. Yields the entries of
    each step, as ``AuthorLog.contents`` has them. A fork between two steps may end the log early.
    """
    rows: dict[int, list[Row]] = defaultdict(list)
    first = seqs.start
    while first < min(seqs.stop, log.length):
        entries = log.contents(first, min(seqs.stop, log.end_within(first, RUN_BYTES)))
        packed_length = log.packed_length
        for entry in entries:
            hlc = entry.effective_hlc
            for index, commands in table.commands_in(entry):
                if index in backlogs:
                    rows[index] += [(hlc, key, command) for key, command in commands]
                    if len(rows[index]) >= backlogs[index].chunk_size:
                        backlogs[index].add(rows.pop(index))
            if entry.seq < packed_length:
                entry.decoded = None  # objects that last for a whole step cause full collections
        first += len(entries)
        yield entries
    for index, rest in rows.items():
        backlogs[index].add(rest)
