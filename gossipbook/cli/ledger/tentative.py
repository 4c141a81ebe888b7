"""The export of a network without witnesses: its trades as they stand now.

There is no ledger, so the export loads the store as a start does, whether its peer is running or
stopped. A late order can change any trade. Each row therefore has a `state` in place of the
ledger's `number`.
"""

from collections.abc import Iterator, Mapping, Sequence

import gossipbook as gb
from gossipbook.cli.common.settlement import TradeRow, refs_of, trade_cells
from gossipbook.cli.ledger.source import require_intact
from gossipbook.genesis import ms_at
from gossipbook.ledger.query import Query
from gossipbook.peer import inspection
from gossipbook.peer.offline.stored_peer import StoredPeer, read_store

TENTATIVE_COLUMNS = ["state" if name == "number" else name for name in TradeRow._fields]
TENTATIVE_WARNING = "these trades are tentative: a late order may change or remove any of them"


def read_peer(store: str) -> StoredPeer:
    """Load a store. Raises UsageError if its network has witnesses, and StoreError."""
    peer = read_store(store, packs=True, uses_cache=True)
    if peer.genesis.witnesses:
        raise gb.UsageError(
            f"{peer.genesis.name!r} has witnesses, so its trades become final; leave out "
            "--tentative to export those"
        )
    require_intact(peer, store)
    return peer


def tentative_rows(
    peer: StoredPeer, symbols: Sequence[str], query: Query, names: Mapping[gb.PeerId, str]
) -> Iterator[tuple[object, ...]]:
    """Yield the trades with the query's keys and times, market by market, in merge order."""
    author = query.keys[0] if len(query.keys) == 1 else None
    from_ms = 0 if query.after is None else ms_at(query.after)
    for symbol in symbols:
        for trade in inspection.each_trade(peer, symbol, author=author, from_ms=from_ms):
            if query.before is not None and trade.time >= query.before:
                break  # without seals, times never decrease
            if _is_selected(trade, query):
                yield *trade_cells(trade, names), "tentative", *refs_of(trade)


def _is_selected(trade: gb.Trade, query: Query) -> bool:
    if query.keys and trade.buyer not in query.keys and trade.seller not in query.keys:
        return False
    return query.after is None or trade.time >= query.after
