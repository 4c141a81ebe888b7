"""State sync: compares the certified ledger with the final trades that this peer had computed.

A peer that skips ahead never sees the certificate of the checkpoint that it was working towards, so
it cannot compare roots. Instead it keeps the trades that no certificate had confirmed, until the
backfill has passed them or the peer stops.
"""

from collections.abc import Iterable

from gossipbook.errors import EncodingError
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import LedgerBlock, decode_block


class ComputedTrades:
    """The final trades that this peer had computed before a state sync, and that no certificate had
    confirmed. They stay until a later state sync leaves others.
    """

    def __init__(self) -> None:
        self._own: list[Rows] = []

    def keep(self, blocks: Iterable[LedgerBlock]) -> None:
        """Keep the trades of these blocks, which this peer has built, if there are any."""
        decoded = [decode_block(block.data) for block in blocks]
        if decoded:
            self._own = [Rows.decode(encoded_rows) for _, encoded_rows in decoded]

    def clear(self) -> None:
        self._own = []

    def first_changed(self, symbol: str, encoded_rows: bytes) -> int | None:
        """Return the number of the first kept trade that a certified block contradicts, or None."""
        kept = [own for own in self._own if own.market.symbol == symbol]
        if not kept:
            return None
        try:
            return _first_difference(kept, Rows.decode(encoded_rows))
        except EncodingError:
            return kept[0].first  # an unreadable block confirms none of them


def _first_difference(kept: Iterable[Rows], certified: Rows) -> int | None:
    for own in kept:
        end = min(own.first + own.count, certified.first + certified.count)
        for number in range(max(own.first, certified.first), end):
            if _row(own, number) != _row(certified, number):
                return number
    return None


def _row(rows: Rows, number: int) -> list[object]:
    # A block in which no order has a label omits those columns.
    return [column[number - rows.first] if column else b"" for column in rows.columns]
