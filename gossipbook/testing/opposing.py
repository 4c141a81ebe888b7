"""Opposing orders: the commands with which a counterparty trades against a program's order.

Everything is computed from the counterparty's own view, which may be stale, and in the units and
within the funds that it has there.
"""

from collections.abc import Container
from datetime import UTC, datetime
from fractions import Fraction
from itertools import takewhile, zip_longest
from math import ceil
from typing import TypeAlias

from gossipbook.book.commands import SIDES, CancelOrder, Command, LimitOrder, MarketOrder, OrderId
from gossipbook.book.order_book import BookOrder
from gossipbook.errors import InvalidCommand, UnknownMarket
from gossipbook.genesis import Market, Side
from gossipbook.identity import PeerId
from gossipbook.peer_view import PeerView

Target: TypeAlias = OrderId | LimitOrder | MarketOrder
"""A resting order to take, or an immediate order for which to provide a resting one."""


def resting_orders(peer: PeerView, authors: Container[PeerId]) -> list[OrderId]:
    """Return the orders of these authors in a peer's books: the best one of each market and side,
    then the second best, and so on.
    """
    queues = [
        [order for order in _queue(peer, market, side) if order.order_id.author in authors]
        for market in peer.genesis.markets
        for side in SIDES
    ]
    return [order.order_id for rank in zip_longest(*queues) for order in rank if order]


def opposing_commands(peer: PeerView, target: Target, percent: int) -> list[Command]:
    """Return the commands with which a peer trades ``percent`` of the target, rounded up to a lot;
    none if it cannot trade with it.
    """
    try:
        market = peer.genesis.market(target.market)
        if not market.is_open(_now(peer)):
            return []
        if isinstance(target, LimitOrder | MarketOrder):
            return _provide(peer, market, target, percent)
        return _take(peer, market, target, percent)
    except (InvalidCommand, UnknownMarket):  # a program's mistake, or a listing that the peer lacks
        return []


def _take(peer: PeerView, market: Market, order_id: OrderId, percent: int) -> list[Command]:
    for side in SIDES:
        queue = _queue(peer, market, side)
        for place, order in enumerate(queue):
            if order.order_id == order_id:
                wanted = LimitOrder(market.symbol, side, price=order.price, quantity=order.quantity)
                return _oppose(peer, wanted, percent, ahead=queue[:place], rests=False)
    return []


def _provide(
    peer: PeerView, market: Market, order: LimitOrder | MarketOrder, percent: int
) -> list[Command]:
    if isinstance(order, LimitOrder):
        price = order.price
    elif trades := peer.trades(market.symbol, 1):
        price = trades[0].price
    else:
        return []
    market.price_to_ticks(price)  # raises InvalidCommand

    def would_match(resting: BookOrder) -> bool:
        return resting.price >= price if order.side == "buy" else resting.price <= price

    wanted = LimitOrder(market.symbol, order.side, price=price, quantity=order.quantity)
    ahead = list(takewhile(would_match, _queue(peer, market, order.side)))
    return _oppose(peer, wanted, percent, ahead=ahead, rests=True)


def _oppose(
    peer: PeerView, wanted: LimitOrder, percent: int, *, ahead: list[BookOrder], rests: bool
) -> list[Command]:
    """Return an order that also fills the orders ``ahead`` of the wanted one. Those of the peer
    itself are cancelled instead, since a self-trade could end the order early.
    """
    market = peer.genesis.market(wanted.market)
    side: Side = "sell" if wanted.side == "buy" else "buy"
    own = [order for order in ahead if order.order_id.author == peer.peer_id]
    lots_ahead = sum(market.quantity_to_lots(order.quantity) for order in ahead if order not in own)
    lots = lots_ahead + ceil(market.quantity_to_lots(wanted.quantity) * Fraction(percent, 100))
    if (funds := peer.available(market.symbol)) is not None:
        affordable = Fraction(funds.cash) / Fraction(wanted.price)
        covered = affordable if side == "buy" else Fraction(funds.quantity)
        lots = min(lots, covered // Fraction(market.lot_size))
    if lots <= lots_ahead:
        return []
    opposing = LimitOrder(
        market.symbol,
        side,
        price=wanted.price,
        quantity=market.lots_to_quantity(lots),
        time_in_force="gtc" if rests else "ioc",
    )
    return [*(CancelOrder(order.order_id) for order in own), opposing]


def _queue(peer: PeerView, market: Market, side: Side) -> list[BookOrder]:
    """Return the orders on one side that have not expired, in the order in which they trade."""
    now = _now(peer)
    return [
        order
        for order in peer.book(market.symbol).orders
        if order.side == side and (order.expires is None or order.expires > now)
    ]


def _now(peer: PeerView) -> datetime:
    return datetime.fromtimestamp(peer._local_ms() / 1000, UTC)
