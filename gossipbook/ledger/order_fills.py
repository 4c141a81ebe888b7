"""Finds the pruned fills of some orders by walking a market's ledger backwards.

The ledger has no index by order, so the walk ends once the fills add up to the missing quantities.
Like a ``Reading``, a ``FillSearch`` performs no I/O.
"""

from collections.abc import Mapping
from fractions import Fraction

from gossipbook.book.commands import OrderId
from gossipbook.book.events import Fill
from gossipbook.ledger.query import Snapshot
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import Reference, anchors_within, decode_block

SEARCH_LIMIT_S = 2
"""How long ``place`` searches in all. Its result is final already, so a lost link or a peer that
withholds blocks must not use up the caller's timeout. One of asyncio cannot be seen from here.
"""


class FillSearch:
    """A search for the ``missing`` quantity of each order, among the trades of the market's first
    ``pruned_count`` commands. None of the orders was signed before ``signed_ms``.
    """

    def __init__(
        self,
        snapshot: Snapshot,
        missing: Mapping[OrderId, Fraction],
        *,
        pruned_count: int,
        signed_ms: int,
    ) -> None:
        self._snapshot = snapshot
        self._stack = list(snapshot.roots)
        self._missing = dict(missing)
        self._pruned_count = pruned_count
        self._signed_ms = signed_ms
        self._has_gap = False
        self._found: dict[OrderId, list[Fill]] = {}  # newest first

    def fills_of(self, order_id: OrderId) -> tuple[Fill, ...]:
        """Return the order's fills that have been found, oldest first."""
        return tuple(reversed(self._found.get(order_id, [])))

    def advance(self) -> Reference | None:
        """Return the next block that the caller must ``supply``; None once the search is over."""
        while self._missing and self._stack:
            # After a gap, the fills may never add up. Only then do clocks bound the walk.
            span = self._stack[-1].span
            is_recent = not self._has_gap or span.latest_ms >= self._signed_ms
            if is_recent and self._snapshot.may_concern(span):
                return self._stack[-1]
            self._stack.pop()
        return None

    def supply(self, data: bytes | None) -> None:
        """Supply the verified block that ``advance`` requested, or None if it is unavailable."""
        reference = self._stack.pop()
        if data is None:
            self._has_gap = True
            self._stack += anchors_within(self._snapshot.anchors, reference)
            return
        children, rows = decode_block(data)
        self._stack += children
        self._read(Rows.decode(rows))

    def _read(self, rows: Rows) -> None:
        authors = {order_id.author for order_id in self._missing}
        places = {place for author in authors for place in rows.places_of(author)}
        for place in sorted(places, reverse=True):
            if rows.columns.positions[place] < self._pruned_count:
                for fill in rows.trade(place).fills:
                    self._collect(fill)

    def _collect(self, fill: Fill) -> None:
        if fill.order_id in self._missing:
            self._found.setdefault(fill.order_id, []).append(fill)
            self._missing[fill.order_id] -= Fraction(fill.quantity)
            if self._missing[fill.order_id] <= 0:
                del self._missing[fill.order_id]
