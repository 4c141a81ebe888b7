"""The backlog: the changes that wait for a market's deep replay, and their reader.

Late entries are packed at once, so that a download never piles up decoded ones. A log's rows
here follow all its applied ones, so the books have a prefix of each log.
"""

from collections.abc import Iterator
from heapq import heappop, heappush, heapreplace
from typing import NamedTuple

from gossipbook.identity import PeerId
from gossipbook.log.entry import MergeKey
from gossipbook.log.ids import LogId, located
from gossipbook.log.merge import log_of
from gossipbook.replica.packed.rows import Row, after, before, key_of, pack_run, split, unpack_run


class _Chunk(NamedTuple):
    """Consecutive rows of one log."""

    first: MergeKey
    row_count: int
    data: bytes

    def rows(self) -> list[Row]:
        return unpack_run(self.data, author=self.first[1])


class Backlog:
    """Late rows in the order of their arrival, and the logs that forks have cut."""

    def __init__(self, chunk_size: int) -> None:
        self.chunk_size = chunk_size
        self.chunks: list[_Chunk] = []
        self.row_count = 0
        self.first_seqs: dict[LogId, int] = {}
        """The seq of each log's first row."""
        self.keys: set[PeerId] = set()
        """The keys of those logs."""
        self.voids: dict[LogId, MergeKey] = {}
        """The key of each log's first void entry. Without seals, none becomes valid again."""
        self.mark: MergeKey | None = None
        """The lowest merge key that has changed; None if the backlog is empty."""

    def concerns(self, author: LogId) -> bool:
        return author in self.first_seqs or author in self.voids

    def add(self, rows: list[Row]) -> None:
        """Add the next rows of one log."""
        for piece in split(rows, self.chunk_size):
            self.add_chunk(_Chunk(key_of(piece[0]), len(piece), pack_run(piece)))

    def add_chunk(self, chunk: _Chunk) -> None:
        _, key, number = chunk.first
        author, seq = located(key, number)
        self.chunks.append(chunk)
        self.row_count += chunk.row_count
        self.first_seqs.setdefault(author, seq)
        self.keys.add(key)
        self.mark = min(self.mark or chunk.first, chunk.first)

    def void(self, key: MergeKey) -> None:
        """Void an entry and its successors."""
        author = log_of(key)
        self.voids[author] = min(key, self.voids.get(author, key))
        self.mark = min(self.mark or key, key)

    def emptied(self) -> Backlog:
        return Backlog(self.chunk_size)


class BacklogReader:
    """Reads a backlog in merge order, without changing it. Methods raise CorruptHistory.

    Up to ``spare_count`` rows that are added meanwhile are read too, unless the reader has passed
    their place. The others, and later forks, are left for the next replay. So nobody can make this
    one start again, or keep it from ending.
    """

    def __init__(self, backlog: Backlog, spare_count: int = 0) -> None:
        self._backlog = backlog
        self._room = backlog.row_count + spare_count
        self.voids = dict(backlog.voids)
        self.remaining_count = 0
        """The number of rows that were admitted, and are not taken yet."""
        self._seen_count = 0
        self._missed = backlog.emptied()
        # Each chunk's next row, and its later ones. Until it is unpacked, a stand-in and the chunk.
        self._heap: list[tuple[Row, Iterator[Row] | _Chunk]] = []

    def admit(self, cursor: MergeKey) -> None:
        """Look at the new rows. The replay has passed the entries up to ``cursor``."""
        for chunk in self._backlog.chunks[self._seen_count :]:
            follows_missed = self._missed.concerns(log_of(chunk.first))
            if chunk.first <= cursor or self._room <= 0 or follows_missed:
                self._missed.add_chunk(chunk)
            else:
                heappush(self._heap, (before(chunk.first), chunk))
                self.remaining_count += chunk.row_count
                self._room -= chunk.row_count
        self._seen_count = len(self._backlog.chunks)

    def take(self, until: MergeKey, limit: int) -> tuple[list[Row], bool]:
        """Return about ``limit`` further rows up to this key, and whether those are all."""
        heap, rows, end = self._heap, list[Row](), after(until)
        while heap and heap[0][0] < end:
            row, rest = heap[0]
            if len(rows) >= limit and (not rows or key_of(row) != key_of(rows[-1])):
                break
            if isinstance(rest, _Chunk):
                rest = iter(rest.rows())
                row = next(rest)
            rows.append(row)
            if following := next(rest, None):
                heapreplace(heap, (following, rest))
            else:
                heappop(heap)
        self.remaining_count -= len(rows)
        return rows, not (heap and heap[0][0] < end)

    def rest(self) -> Backlog:
        """Return what came too late for this reader, which has taken all other rows."""
        for author, key in self._backlog.voids.items():
            if self.voids.get(author) != key or self._missed.concerns(author):
                self._missed.void(key)
        return self._missed
