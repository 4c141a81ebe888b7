"""Reads a market's newest trades by walking its ledger backwards.

A block holds the newest trades of its subtree, so the walk loads no block older than its result.
Like a ``Reading``, a ``Search`` performs no I/O::

    search = Search(snapshot, count=50)
    while (reference := search.advance()) is not None:
        search.supply(load(reference))
    return search.result

The ledger has no index by author. Two things keep a search for a member's trades short. It ends
once the trades add up to the member's total volume. It also skips the range that an earlier search
has covered, since final trades never change.
"""

from collections.abc import Sequence
from fractions import Fraction
from typing import NamedTuple

from gossipbook.book.events import Trade
from gossipbook.identity import PeerId
from gossipbook.ledger.query import Snapshot
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import Reference, Segment, anchors_within, decode_block


class Newest(NamedTuple):
    """All selected trades that are numbered from ``first`` to ``end`` - 1."""

    first: int
    """0 if there is no earlier selected trade."""
    end: int
    trades: Sequence[tuple[int, Trade]]
    """Each with its number, oldest first."""


class Search:
    """A search for the newest ``count`` trades in which any of the ``keys`` took part, or for all
    trades if there are no keys. It ends early at a gap, and at the beginning of the ledger.

    ``volume`` is the quantity that the keys have bought plus that which they have sold, if it is
    known. ``earlier`` is the result of a search with the same keys and count.
    """

    def __init__(
        self,
        snapshot: Snapshot,
        *,
        count: int,
        keys: Sequence[PeerId] = (),
        volume: Fraction | None = None,
        earlier: Newest | None = None,
    ) -> None:
        self._snapshot = snapshot
        self._count = count
        self._keys = keys
        self._unseen_volume = volume
        self._stack: list[Reference | Segment] = [*snapshot.roots, *snapshot.segments]
        self._end = self._stack[-1].span.end if self._stack else snapshot.first
        self._first = self._end  # the trades from this number on have been searched
        self._found: list[tuple[int, Trade]] = []  # newest first
        self._earlier = earlier if earlier and earlier.end <= self._end else None

    @property
    def result(self) -> Newest:
        """What has been found. If that is less than ``count``, and ``first`` is above 0, then the
        trades just before ``first`` are unavailable.
        """
        first = 0 if self._unseen_volume == 0 else self._first
        return Newest(first, self._end, self._found[::-1])

    @property
    def unsearched(self) -> list[Reference | Segment]:
        """The remaining parts of the ledger that begin before the result."""
        return [part for part in self._stack if part.span.first < self._first]

    def advance(self) -> Reference | None:
        """Continue the search, and return a reference to the next block that the caller must
        ``supply``. Returns None once the search has ended.
        """
        while self._wants_more:
            if self._earlier is not None and self._first == self._earlier.end:
                self._reuse(self._earlier)
                continue
            while self._stack and self._stack[-1].span.first >= self._first:
                self._stack.pop()
            if not self._stack or self._stack[-1].span.end < self._first:
                break
            part = self._stack[-1]
            if isinstance(part, Segment):
                self._read(Rows.decode(part.rows))
            elif self._snapshot.may_concern(part.span):
                return part
            else:
                self._first = max(part.span.first, self._earlier_end)
        return None

    def supply(self, data: bytes | None) -> None:
        """Supply the verified block that ``advance`` requested, or None if it is unavailable."""
        reference = self._stack.pop()
        assert isinstance(reference, Reference), "advance() has not requested a block"
        span = reference.span
        if data is None:
            self._stack += anchors_within(self._snapshot.anchors, reference)
            return
        children, rows = decode_block(data)
        own = span._replace(first=children[-1].span.end) if children else span
        self._stack += [*children, Segment(own, rows)]

    @property
    def _wants_more(self) -> bool:
        return len(self._found) < self._count and self._unseen_volume != 0

    @property
    def _earlier_end(self) -> int:
        return self._earlier.end if self._earlier else 0

    def _read(self, rows: Rows) -> None:
        """Search these rows, down to the range that the earlier search has covered."""
        first = max(rows.first, self._earlier_end)
        chosen = self._snapshot.places(rows, self._keys)
        for place in sorted(range(rows.count) if chosen is None else chosen, reverse=True):
            if first <= rows.first + place < self._first:
                self._add(rows.first + place, rows.trade(place))
                if not self._wants_more:
                    return
        self._first = first

    def _reuse(self, earlier: Newest) -> None:
        self._earlier = None
        for number, trade in reversed(earlier.trades):
            self._add(number, trade)
            if not self._wants_more:
                return
        self._first = earlier.first

    def _add(self, number: int, trade: Trade) -> None:
        self._found.append((number, trade))
        self._first = number
        if self._unseen_volume is not None:
            for order_id in (trade.taker, trade.maker):
                if order_id.author in self._keys:
                    self._unseen_volume -= Fraction(trade.quantity)
