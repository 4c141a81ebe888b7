"""Converts a market to finer tick and lot sizes, at a revision or in a continuation."""

from collections.abc import Iterable

from gossipbook.book.commands import CommandId
from gossipbook.book.order_book import DumpedOrder
from gossipbook.book.snapshot import MarketSnapshot
from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.replica.listed_markets import SAME_UNITS, Units
from gossipbook.util.encoding import MAX_INTEGER

MAX_TOTAL_LOTS = 1 << 112
"""The maximum total volume of a market, in lots, after conversion to finer units. The volume is
encoded in 128 bits, and the notional value in 256. The bits above the limit are headroom for later
trades.
"""
MAX_NOTIONAL = 1 << 240


def units_between(old: Genesis, new: Iterable[Market]) -> tuple[Units, ...]:
    """Return the conversion factors for each market of ``old``. Raises UsageError if ``new`` lacks
    one of them.
    """
    markets = {market.symbol: market for market in new}
    if missing := [market.symbol for market in old.markets if market.symbol not in markets]:
        raise UsageError(
            f"{', '.join(missing)} is missing: the terms must list every market of {old.name!r}; "
            "add each missing market, or give no terms to keep the current ones"
        )
    return tuple(Units.between(market, markets[market.symbol]) for market in old.markets)


def converted(state: MarketSnapshot, units: Units, market: Market) -> MarketSnapshot:
    """Return a market's state in finer units. Raises UsageError on overflow."""
    if units == SAME_UNITS:
        return state
    ticks, lots = units
    totals = state.totals._replace(
        lots=state.totals.lots * lots,
        cancelled=state.totals.cancelled * lots,
        notional=state.totals.notional * lots * ticks,
    )
    holdings = {
        author: holding._replace(cash=holding.cash * ticks * lots, lots=holding.lots * lots)
        for author, holding in state.holdings.items()
    }
    amounts = [
        abs(amount) for holding in holdings.values() for amount in (holding.cash, holding.lots)
    ]
    if (
        max(totals.lots, totals.cancelled) > MAX_TOTAL_LOTS
        or max([totals.notional, *amounts]) > MAX_NOTIONAL
    ):
        raise UsageError(
            f"the trade totals of {market.symbol} would overflow; give larger tick and lot sizes"
        )
    bids, asks = (
        tuple([_in_units(order, units, market) for order in orders]) for orders in state.dump
    )
    return state._replace(totals=totals, dump=(bids, asks), holdings=holdings)


def _in_units(order: DumpedOrder, units: Units, market: Market) -> DumpedOrder:
    key, price, quantity, remaining, ticket, order_type, expires_ms = order
    price, remaining = price * units.ticks, remaining * units.lots
    if max(price, remaining) > MAX_INTEGER:
        raise UsageError(
            f"an order in {market.symbol} would have more than 2^63 ticks or lots: "
            f"{CommandId(market.symbol, *key)}; give larger sizes for ticks and lots, or have the "
            "order cancelled first"
        )
    return key, price, quantity * units.lots, remaining, ticket, order_type, expires_ms
