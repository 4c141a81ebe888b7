"""Read requests of the API. These functions run in the peer's thread."""

import re

from starlette.exceptions import HTTPException

import gossipbook as gb
from gossipbook.identity import is_valid_peer_id
from gossipbook.services.json_fields import (
    Fields,
    available_fields,
    fill_fields,
    order_fields,
    position_fields,
    trade_fields,
)
from gossipbook.services.web import requests
from gossipbook.services.web.feed import prices
from gossipbook.services.web.ledger_pages import read_page
from gossipbook.services.web.subjects import describe, describe_market

CLOSED_ORDERS = 100


async def status(peer: gb.Peer, query: requests.Strict) -> Fields:
    """The peer's status: its markets and links, whether it can sign, and the state of finality."""
    return describe(peer)


async def market(peer: gb.Peer, query: requests.MarketQuery) -> Fields:
    """A market's tick size, lot size, self-trade policy, trading hours and funds."""
    return describe_market(peer, query.market)


async def available(peer: gb.Peer, query: requests.AvailableQuery) -> Fields:
    """The quantity and cash that a member, by default this peer, can still sell and spend."""
    return available_fields(peer, query.market, _key_of(peer, query.author), final=query.final)


async def position(peer: gb.Peer, query: requests.PositionQuery) -> Fields | list[Fields]:
    """The position of a member, by default this peer; a list if no market is given.

    With `final`, `next` is the cursor of the first fill that the position does not include.
    """
    author = _key_of(peer, query.author)
    if query.market is not None:
        return position_fields(peer, query.market, author, final=query.final)
    symbols = [listed.symbol for listed in peer.genesis.markets]
    return [position_fields(peer, symbol, author, final=query.final) for symbol in symbols]


async def fills(peer: gb.Peer, query: requests.LedgerQuery) -> Fields:
    """The final fills of a member, by default this peer, oldest first.

    To paginate, pass the response's `next` as the `since` parameter until `fills` is empty. Both
    fills of a self-trade are on the same page. `last` selects the newest trades, and cannot be
    combined with `since`, `limit`, `after` and `before`.
    """
    author = _key_of(peer, query.author) or peer.peer_id
    page = await read_page(peer, query, author)
    found = [fill for trade in page for fill in fill_fields(peer, trade, author)]
    return {"fills": found, "next": page.next}


async def ledger(peer: gb.Peer, query: requests.LedgerQuery) -> Fields:
    """All final trades of a market, oldest first, paginated like `GET /api/fills`."""
    page = await read_page(peer, query, _key_of(peer, query.author))
    found = [trade_fields(trade, peer.peer_id) for trade in page]
    return {"trades": found, "next": page.next, "first": page.first}


async def book(peer: gb.Peer, query: requests.BookQuery) -> Fields:
    """The best price levels, best first."""
    bids, asks = map(prices, peer.depth(query.market, query.levels))
    return {"market": query.market, "bids": [*bids.items()], "asks": [*asks.items()]}


async def trades(peer: gb.Peer, query: requests.TradesQuery) -> list[Fields]:
    """The newest trades of the peer's recent history, oldest first."""
    newest = peer.trades(query.market, query.last, final=query.final)
    return [trade_fields(trade, peer.peer_id) for trade in newest]


async def orders(peer: gb.Peer, query: requests.OrdersQuery) -> Fields | list[Fields]:
    """This peer's orders: the open or closed ones, those of one `client_id`, or one by `id`."""
    if [query.market, query.id, query.client_id].count(None) < 2:
        raise gb.UsageError("give at most one of the parameters market=, id= and client_id=")
    if query.closed and (query.id or query.client_id):
        raise gb.UsageError("closed=true cannot select by id; leave out id= and client_id=")
    if query.last and not query.closed:
        raise gb.UsageError(
            "'last' applies only to closed orders; add closed=true, or leave it out"
        )
    if query.id is not None:
        return _one_order(peer, gb.OrderId.parse(query.id))
    if query.client_id is not None:
        order_ids = [receipt.order_id for receipt in await peer.receipts(query.client_id.number)]
        return [order_fields(peer, order_id, peer.order(order_id)) for order_id in order_ids]
    last = (query.last or CLOSED_ORDERS) if query.closed else None
    found = peer.orders(query.market, closed=query.closed, last=last)
    return [order_fields(peer, order.order_id, order) for order in found]


def _one_order(peer: gb.Peer, order_id: gb.OrderId) -> Fields:
    order = order_fields(peer, order_id, peer.order(order_id))
    is_own = order_id.author == peer.peer_id
    if order["state"] == "unknown" or (order["state"] == "waiting" and not is_own):
        raise HTTPException(404, "order not found; it has not reached this peer, or was pruned")
    return order


def _key_of(peer: gb.Peer, author: str | None) -> gb.PeerId | None:
    """Resolve a member's name or a hex peer id to a key. Raises UsageError."""
    if author is None:
        return None
    if re.fullmatch("[0-9a-fA-F]{64}", author) and is_valid_peer_id(key := bytes.fromhex(author)):
        return gb.PeerId(key)
    named = [key for key, name in peer.names.items() if name.lower() == author.lower()]
    if len(named) != 1:
        raise gb.UsageError(
            f"author={author[:70]!r} does not identify a key; give a member's name, or the 64 hex "
            "digits of its peer_id"
        )
    return named[0]
