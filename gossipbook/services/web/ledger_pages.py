"""Ledger pagination for the HTTP API, run in the peer's thread. A cursor is a trade's number."""

from typing import Any

import gossipbook as gb
from gossipbook.services.web.requests import MAX_ROWS, LedgerQuery


class HistoryUnavailable(gb.GossipbookError):
    """No linked peer sent a ledger block in time. A retry may succeed."""


async def read_page(peer: gb.Peer, query: LedgerQuery, author: gb.PeerId | None) -> gb.LedgerPage:
    """Return the final trades that a query selects. With `author`, return only that author's
    trades.

    Raises HistoryForgotten if the range starts before the ledger does. Also raises
    HistoryUnavailable and UsageError.
    """
    peer.genesis.market_index(query.market)
    if peer.finality is None:
        raise gb.NoFinality(
            f"{peer.genesis.name!r} has no witnesses, so no trade or fill is final; read "
            "/api/position and /api/trades instead"
        )
    if query.last and any(
        value is not None for value in (query.since, query.limit, query.after, query.before)
    ):
        raise gb.UsageError(
            "last= cannot be combined with since=, limit=, after= or before=; leave them out"
        )
    bounds: dict[str, Any] = {"start": query.since, "after": query.after, "before": query.before}
    try:  # reads no block, so only a range before the ledger fails
        first = (await peer.ledger(query.market, limit=0, **bounds)).first
    except gb.HistoryForgotten as error:
        raise gb.HistoryForgotten(_in_api_terms(error)) from None
    try:
        if query.last:
            return await _read_newest(peer, query.market, author, count=query.last, first=first)
        limit = query.limit or MAX_ROWS
        return await peer.ledger(query.market, limit=limit, author=author, **bounds)
    except gb.HistoryForgotten as error:
        raise HistoryUnavailable(_in_api_terms(error)) from None


async def _read_newest(
    peer: gb.Peer, market: str, author: gb.PeerId | None, *, count: int, first: int
) -> gb.LedgerPage:
    """Return the newest `count` trades. The ledger can be read only forwards, so the searched range
    is doubled until it contains enough trades.
    """
    end, length = peer.replica.market(market).final_trade_count, count
    while True:
        start = max(first, end - length)
        page = await peer.ledger(market, start, author=author)
        if len(page) >= count or start == first:
            del page[:-count]
            return page
        length *= 2


def _in_api_terms(error: gb.HistoryForgotten) -> str:
    return str(error).replace("from start=", "from since=")
