"""Encodes trades for the ledger as they become final, to keep that work out of checkpoints."""

from collections.abc import Sequence

from gossipbook.book.reports import Reports
from gossipbook.ledger.rows import MAX_ROWS, encode_rows
from gossipbook.ledger.tree import Segment, Span


class SegmentBuilder:
    """Encodes the final trades of one matching engine, in segments of up to ``MAX_ROWS`` trades.

    ``first`` is the ledger number of the engine's first trade. ``offset`` converts a command's
    index in the engine to its index in the market's whole history.
    """

    def __init__(self, engine: Reports, *, first: int, offset: int) -> None:
        self._engine = engine
        self._first = first
        self._offset = offset
        self._full: list[Segment] = []
        self._records: list[int] = []  # of the final trades after the full segments
        self._scanned = 0  # the position up to which trades were collected

    def advance(self, final_position: int) -> None:
        """Collect the trades of the commands before ``final_position``; encode full segments."""
        if final_position > self._scanned:
            self._records += self._engine.trade_records(self._scanned, final_position)
            self._scanned = final_position
            while len(self._records) >= MAX_ROWS:
                self._full.append(self._encode(self._records[:MAX_ROWS]))
                del self._records[:MAX_ROWS]

    def segments(self, final_position: int) -> list[Segment]:
        """Return the encoded trades of the commands before ``final_position``. The last segment may
        have fewer than ``MAX_ROWS`` trades.
        """
        self.advance(final_position)
        return [*self._full, self._encode(self._records)] if self._records else [*self._full]

    def _encode(self, records: Sequence[int]) -> Segment:
        first = self._first + MAX_ROWS * len(self._full)
        trades = self._engine.trade_columns(records, offset=self._offset)
        times_ms = min(trades.times_ms), max(trades.times_ms)
        span = Span(first, first + len(records), trades.positions[-1] + 1, *times_ms)
        return Segment(span, encode_rows(self._engine.market.without_terms(), first, trades))
