"""The feed of fills: reads one member's part of all markets' ledgers, page by page.

Only the markets with trades beyond the cursor are read. They take turns, so that a busy one cannot
starve another. A market stops early at two kinds of obstacle, and the others still go on:

- No peer has a block of its ledger any more.
- A trade has a retired key whose successor is not known yet, as after a state sync. The key may be
  an earlier one of this member, so the cursor must not pass that trade.

Like a ``Reading``, a ``FeedReading`` performs no I/O::

    for reference in reading.blocks():
        reading.supply(load(reference))
"""

from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from datetime import datetime

from gossipbook.book.events import Fill, Trade
from gossipbook.errors import HistoryForgotten, HistoryUnavailable
from gossipbook.genesis import time_at
from gossipbook.identity import PeerId
from gossipbook.ledger.feed_cursor import FeedCursor, trade_hash
from gossipbook.ledger.query import Query, Reading, Snapshot, describe_gap
from gossipbook.ledger.tree import Reference, Span


class FillPage(list[Fill]):
    """Final fills of one member: a list, with the text ``cursor`` at which the next page begins.
    Save both in one transaction.
    """

    def __init__(self, fills: Iterable[Fill] = (), *, cursor: str = "") -> None:
        super().__init__(fills)
        self.cursor = cursor

    def __str__(self) -> str:
        return "\n".join(map(str, self)) or "no fills"


class FeedReading:
    """One page in progress: the fills of ``keys`` in up to ``limit`` trades. It moves ``cursor``.

    ``counts`` has the number of final trades in each market that has any. ``unresolved`` are the
    retired keys that may have a successor. ``unconfirmed`` are the markets in which the ledger may
    no longer have the trades that the cursor has passed.
    """

    def __init__(
        self,
        cursor: FeedCursor,
        counts: Mapping[str, int],
        snapshot_of: Callable[[str], Snapshot],
        *,
        keys: Collection[PeerId],
        unresolved: Collection[PeerId],
        unconfirmed: Collection[str],
        limit: int,
    ) -> None:
        self._cursor = cursor
        self._snapshot_of = snapshot_of
        self._counts = counts
        self._keys = {*keys}
        self._unresolved = {*unresolved} - self._keys
        self._unconfirmed = unconfirmed
        self._room = limit
        self._reading: Reading | None = None
        self.fills: list[Fill] = []
        self.is_comparing = False
        """Whether the yielded block only checks the cursor, and is not worth a wait for a peer."""
        self.awaited_key: PeerId | None = None
        """An unresolved key at whose trade a market has stopped."""

    def blocks(self) -> Iterator[Reference]:
        """Read the page, and yield each block that the caller must ``supply``. If a gap in a ledger
        leaves the page empty, raise HistoryForgotten or HistoryUnavailable. Also raise
        HistoryForgotten if a trade that the cursor has passed is lost.
        """
        for symbol in self._unconfirmed:
            if (yield from self._has_lost_last_trade(symbol)):
                raise self._cursor.lost_seal_error()
        gaps: list[tuple[Snapshot, Span]] = []
        for symbol in _in_turn(self._counts, self._cursor.numbers):
            if not self._room:
                break
            snapshot = self._snapshot_of(symbol)
            if gap := (yield from self._read_market(snapshot)):
                gaps.append((snapshot, gap))
        if gaps and not self.fills:
            resume_ms = 0
            for snapshot, gap in gaps:
                resume_ms = max(resume_ms, (yield from self._time_after(snapshot, gap)))
            raise _gap_error(*gaps[0], resume=time_at(resume_ms))

    def supply(self, data: bytes | None) -> None:
        """Supply the verified block that was yielded last, or None if it is unavailable."""
        assert self._reading is not None, "no block was requested"
        self._reading.supply(data)

    def _read_market(self, snapshot: Snapshot) -> Generator[Reference, None, Span | None]:
        """Read on in one market, and move it to the end of the turns. Return its gap, if any."""
        cursor, symbol = self._cursor, snapshot.symbol
        count = self._counts[symbol]
        query = Query(
            start=cursor.numbers.get(symbol),
            end=count,  # a later trade may have a key that has been retired since we began
            limit=self._room,
            keys=(*self._keys, *self._unresolved),
            after=time_at(cursor.after_ms) if cursor.after_ms else None,
        )
        gap = yield from self._run(snapshot, query)
        if self._reading is None:
            return gap
        trades = dict(self._reading.take())
        number = min(self._take_fills(trades, end=self._reading.page.next), count)
        if last := trades.get(number - 1):  # saves loading its block again
            cursor.hashes[symbol] = trade_hash(last)
        elif number != cursor.numbers.get(symbol):
            cursor.hashes[symbol] = yield from self._hash_before(snapshot, number)
        cursor.numbers.pop(symbol, None)
        cursor.numbers[symbol] = number
        return gap

    def _has_lost_last_trade(self, symbol: str) -> Generator[Reference, None, bool]:
        """Return whether the ledger shows that the trade before the cursor is gone or replaced."""
        number, expected = self._cursor.numbers[symbol], self._cursor.hashes[symbol]
        if self._counts.get(symbol, 0) < number:
            return True
        if not expected:
            return False
        found = yield from self._hash_before(self._snapshot_of(symbol), number)
        return found not in (0, expected)

    def _hash_before(self, snapshot: Snapshot, number: int) -> Generator[Reference, None, int]:
        """Return the hash of the trade before this one, or 0 if it cannot be read."""
        if number <= snapshot.first:
            return 0
        self.is_comparing = True
        yield from self._run(snapshot, Query(start=number - 1, end=number, limit=1))
        self.is_comparing = False
        return trade_hash(self._reading.page[0]) if self._reading and self._reading.page else 0

    def _take_fills(self, trades: Mapping[int, Trade], *, end: int) -> int:
        """Take our fills from the trades read before ``end``. Return the next trade's number."""
        for number, trade in trades.items():
            if unresolved := self._unresolved & {trade.buyer, trade.seller}:
                self.awaited_key = min(unresolved)
                return number
            self.fills += [fill for fill in trade.fills if fill.order_id.author in self._keys]
            self._room -= 1
        return end

    def _time_after(self, snapshot: Snapshot, gap: Span | None) -> Generator[Reference, None, int]:
        """Return a time from which the ledger can be read. Several gaps may follow each other."""
        after_ms = 0
        while gap is not None:
            after_ms = gap.latest_ms + 1
            gap = yield from self._run(snapshot, Query(limit=1, after=time_at(after_ms)))
        return after_ms

    def _run(self, snapshot: Snapshot, query: Query) -> Generator[Reference, None, Span | None]:
        """Run a query up to its end or its first gap, and return that gap."""
        self._reading = None
        try:
            self._reading = Reading(snapshot, query)
        except HistoryForgotten:
            return snapshot.earlier
        try:
            yield from iter(self._reading.advance, None)
        except HistoryUnavailable:
            return self._reading.pending
        return None


def _in_turn(counts: Mapping[str, int], numbers: Mapping[str, int]) -> list[str]:
    """Return the markets with unread trades, those first that have waited longest."""
    never_read = [symbol for symbol in counts if symbol not in numbers]
    return never_read + [symbol for symbol in numbers if counts.get(symbol, 0) > numbers[symbol]]


def _gap_error(snapshot: Snapshot, gap: Span, *, resume: datetime) -> HistoryForgotten:
    remedy = (
        f"pass datetime.fromisoformat({resume.isoformat()!r}) in place of the cursor. That skips "
        "the earlier fills of all markets, and repeats the later ones"
    )
    if gap == snapshot.earlier:
        return HistoryForgotten(
            f"the ledger of {snapshot.symbol} begins with trade {snapshot.first}, after this "
            f"cursor or time. To go on without the trades before it, {remedy}"
        )
    return HistoryUnavailable(
        f"{describe_gap(snapshot.symbol, gap)}, and no linked peer has them. They may include "
        f"fills of yours: link a peer that keeps them. To go on without them, {remedy}"
    )
