"""Opposing orders: the commands with which a counterparty trades against a program's order,
or gets ahead of it.

Everything is computed from the counterparty's own view, which may be stale, and in the units and
within the funds that it has there.
"""

from collections.abc import Container
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from itertools import takewhile, zip_longest
from math import ceil
from typing import TypeAlias

from gossipbook.book.commands import SIDES, CancelOrder, Command, LimitOrder, MarketOrder, OrderId
from gossipbook.book.order_book import BookOrder
from gossipbook.errors import InvalidCommand, UnknownMarket
from gossipbook.genesis import Market, Side
from gossipbook.identity import PeerId
from gossipbook.peer.core.view import PeerView

Target: TypeAlias = OrderId | LimitOrder | MarketOrder
"""A resting order to take, or an immediate order for which to provide a resting one."""


def resting_orders(peer: PeerView, authors: Container[PeerId]) -> list[OrderId]:
    """Return the orders of these authors in a peer's books: the best one of each market and side,
    then the second best, and so on.
    """
    queues = [
        [order for order in _queue(peer, market, side) if order.order_id.author in authors]
        for market in _active_markets(peer)
        for side in SIDES
    ]
    return [order.order_id for rank in zip_longest(*queues) for order in rank if order]


def opposing_commands(
    peer: PeerView, target: Target, percent: int, ref: str | None = None
) -> list[Command]:
    """Return the commands with which a peer trades ``percent`` of the target, rounded up to a lot;
    none if it cannot trade with it. The order has ``ref`` if the target has a reference, or is in a
    family.
    """
    try:
        market = peer.genesis.market(target.market)
        if market.family or not market.is_open(_now(peer)):
            return []
        if isinstance(target, LimitOrder | MarketOrder):
            return _provide(peer, market, target, percent, ref)
        return _take(peer, market, target, percent, ref)
    except InvalidCommand, UnknownMarket:  # a program's mistake, or a listing that the peer lacks
        return []


def rival_order(peer: PeerView, taker: LimitOrder, percent: int) -> LimitOrder | None:
    """Return the order with which a peer takes ``percent`` of a taker's quantity away from the
    orders at the taker's limit price, rounded up to a lot; None if it cannot.

    The order is one tick better. It is post-only, because a narrow spread would otherwise make it
    trade with the other side.
    """
    side = _opposite(taker.side)
    try:
        market = peer.genesis.market(taker.market)
        ticks = market.price_to_ticks(taker.price) + (1 if side == "buy" else -1)
        price = market.ticks_to_price(ticks)
        market.price_to_ticks(price)  # raises InvalidCommand
        lots = _covered(peer, market, side, price, _share(market, taker, percent))
    except InvalidCommand, UnknownMarket:  # no better price, or a listing that the peer lacks
        return None
    if lots <= 0:
        return None
    quantity = market.lots_to_quantity(lots)
    return LimitOrder(market.symbol, side, price=price, quantity=quantity, post_only=True)


def _take(
    peer: PeerView, market: Market, order_id: OrderId, percent: int, ref: str | None
) -> list[Command]:
    for side in SIDES:
        queue = _queue(peer, market, side)
        for place, order in enumerate(queue):
            if order.order_id == order_id:
                wanted = LimitOrder(
                    market.symbol, side, price=order.price, quantity=order.quantity, ref=order.ref
                )
                return _oppose(peer, wanted, percent, ref, ahead=queue[:place], rests=False)
    return []


def _provide(
    peer: PeerView, market: Market, order: LimitOrder | MarketOrder, percent: int, ref: str | None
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

    wanted = LimitOrder(
        market.symbol, order.side, price=price, quantity=order.quantity, ref=order.ref
    )
    ahead = list(takewhile(would_match, _queue(peer, market, order.side)))
    return _oppose(peer, wanted, percent, ref, ahead=ahead, rests=True)


def _oppose(
    peer: PeerView,
    wanted: LimitOrder,
    percent: int,
    ref: str | None,
    *,
    ahead: list[BookOrder],
    rests: bool,
) -> list[Command]:
    """Return an order that also fills the orders ``ahead`` of the wanted one. Those of the peer
    itself are cancelled instead, since a self-trade could end the order early.
    """
    market = peer.genesis.market(wanted.market)
    side = _opposite(wanted.side)
    own = [order for order in ahead if order.order_id.author == peer.peer_id]
    lots_ahead = sum(market.quantity_to_lots(order.quantity) for order in ahead if order not in own)
    lots = _covered(peer, market, side, wanted.price, lots_ahead + _share(market, wanted, percent))
    if lots <= lots_ahead:
        return []
    opposing = LimitOrder(
        market.symbol,
        side,
        price=wanted.price,
        quantity=market.lots_to_quantity(lots),
        time_in_force="gtc" if rests else "ioc",
    )
    if wanted.ref is not None or not peer.genesis.lists(market.symbol):
        opposing = replace(opposing, ref=ref)
    return [*(CancelOrder(order.order_id) for order in own), opposing]


def _active_markets(peer: PeerView) -> list[Market]:
    """Return the fixed markets, and those of each family that have an open order."""
    return [
        peer.genesis.market(symbol)
        for listed in peer.genesis.markets
        for symbol in (peer.symbols(listed.symbol) if listed.family else [listed.symbol])
    ]


def _opposite(side: Side) -> Side:
    return "sell" if side == "buy" else "buy"


def _share(market: Market, order: LimitOrder, percent: int) -> int:
    """Return ``percent`` of an order's quantity in lots, rounded up."""
    return ceil(market.quantity_to_lots(order.quantity) * Fraction(percent, 100))


def _covered(peer: PeerView, market: Market, side: Side, price: Decimal, lots: int) -> int:
    """Return how many of these lots a peer's funds cover."""
    funds = peer._held_funds(market.symbol, peer.peer_id)
    if funds is None:
        return lots
    quantity = Fraction(funds.cash) / Fraction(price) if side == "buy" else Fraction(funds.quantity)
    return min(lots, quantity // Fraction(market.lot_size))


def _queue(peer: PeerView, market: Market, side: Side) -> list[BookOrder]:
    """Return the orders on one side that have not expired, in the order in which they trade."""
    return [order for order in peer.book(market.symbol).orders if order.side == side]


def _now(peer: PeerView) -> datetime:
    return datetime.fromtimestamp(peer._local_ms() / 1000, UTC)
