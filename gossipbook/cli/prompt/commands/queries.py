"""Prompt commands that show markets, books, orders, trades and positions."""

from collections.abc import Callable
from typing import Any

import click

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, Tone, table
from gossipbook.cli.common.terms import (
    answer_funds,
    answer_terms,
    state_of,
)
from gossipbook.cli.prompt.arguments import (
    COUNT,
    Command,
    by,
    by_key,
    by_time,
    find_market,
    find_order,
    in_market,
    offer_keys,
    offer_markets,
    offer_more,
    offer_orders,
)
from gossipbook.cli.prompt.ledger_page import tell_ledger
from gossipbook.cli.prompt.members import (
    find_key,
    known_keys,
    require_not_ended,
)
from gossipbook.cli.prompt.positions import answer_fills, answer_position
from gossipbook.cli.prompt.state import SessionState
from gossipbook.services.json_fields import market_fields, pick


@click.command(cls=Command)
@click.argument("market", required=False, callback=by(find_market), shell_complete=offer_markets)
async def market(session: SessionState, market: str | None) -> Answer:
    """Trade in this market from now on; without one, say which it is."""
    session.market = market or session.market
    return Answer([Line(f"trading in {session.market}")], {"market": session.market})


@click.command(cls=Command)
async def markets(session: SessionState) -> Answer:
    """All markets: units, best prices, trades."""
    heads = ("", "market", ">tick", ">lot", ">best bid", ">best ask", ">trades", ">own open")
    has_terms = any(market.has_terms for market in session.peer.genesis.markets)
    rows, fields = [], []
    for market in session.peer.genesis.markets:
        symbol = market.symbol
        bid, ask = session.best_prices(symbol)
        row = market_fields(market.without_terms()) | {
            "best_bid": bid,
            "best_ask": ask,
            "trades": session.trade_count(symbol),
        }
        row["own_open"] = len(session.open_orders(symbol))
        if has_terms:
            row["state"] = state_of(session.peer, market)
        rows.append(("*" if symbol == session.market else "", *row.values()))
        fields.append(row | market_fields(market))
    lines = table((*heads, "state") if has_terms else heads, rows)
    return Answer(lines, {"markets": fields, "current": session.market})


@click.command(cls=Command)
@click.argument("market", required=False, callback=by(find_market), shell_complete=offer_markets)
async def terms(session: SessionState, market: str | None) -> Answer:
    """A market's hours and funds, and whether it is open."""
    return answer_terms(session.peer, market or session.market)


@click.command(cls=Command)
@click.argument("who", metavar="[KEY|all]", required=False, shell_complete=offer_keys)
@in_market
async def funds(session: SessionState, who: str | None, market: str | None) -> Answer:
    """Available funds: what you can still sell and spend.

    That is your funds, plus what trades brought, minus what they took and what open orders reserve.
    `funds bob` shows a member's, and `funds all` everybody's.
    """
    peer = session.peer
    if who is not None and who.lower() == "all":
        named = {key for listed in peer.genesis.markets for key in listed.funds or () if key}
        keys = peer.membership.members or {*known_keys(peer), *named}
        return answer_funds(peer, [key for key in keys if not peer.replica.is_closed(key)], market)
    key = peer.peer_id if who is None else find_key(peer, who)
    require_not_ended(peer, key)
    return answer_funds(peer, [key], market)


@click.command(cls=Command)
@click.argument("depth", type=COUNT, default=10, shell_complete=offer_more)
@in_market
async def book(session: SessionState, depth: int, market: str | None) -> Answer:
    """Bids and asks, best prices in the middle.

    DEPTH is how many prices of each side are shown: 10 unless said.
    """
    symbol = market or session.market
    own = session.open_orders(symbol)
    bids, asks = session.peer.depth(symbol, depth)
    rows: list[tuple[object, ...]] = []
    for level in (*asks[::-1], *bids):
        here = [order.order_id for order in own if order.price == level.price]
        yours = " ".join(map(session.names.order, here[:5]))
        more = f" and {len(here) - 5} more" if len(here) > 5 else ""
        bid, ask = (level.quantity, "") if level in bids else ("", level.quantity)
        rows.append((bid, level.price, ask, level.orders, yours + more))
    tones: list[Tone] = ["bad" if row[2] else "good" for row in rows]
    lines = [Line(symbol), *table((">bid", ">price", ">ask", ">orders", "yours"), rows, tones)]
    keys = ("price", "quantity", "orders")
    sides = {"bids": [pick(bid, *keys) for bid in bids], "asks": [pick(ask, *keys) for ask in asks]}
    fields = {"market": symbol, **sides, "root": session.peer.book(symbol).root.hex()}
    return Answer(lines if rows else [Line(f"{symbol}: the book is empty", "dim")], fields)


@click.command(cls=Command)
@click.argument("which", type=click.Choice(["all"]), required=False, shell_complete=offer_more)
@click.argument("count", type=COUNT, default=100, shell_complete=offer_more)
@in_market
async def orders(
    session: SessionState, which: str | None, count: int, market: str | None
) -> Answer:
    """Own open orders; with `all`, the closed ones, too.

    `orders all` shows the newest 100, or COUNT. An order's number is that of its entry in this
    key's log: it is the same after a restart. Orders that ended long ago are forgotten.
    """
    heads = ("id", "market", "side", ">price", ">remaining", ">filled", "state")
    names, none, total = session.names, "no open orders (`orders all` shows closed ones)", {}
    shown = session.open_orders(market)
    if which == "all":
        known = names.own_orders().values()
        own = [order_id for order_id in known if market in (None, order_id.market)]
        shown = [order for order_id in own[-count:] if (order := session.peer.order(order_id))]
        none, total = "no orders are known", {"total": len(own)}
    rows = []
    for order in shown:
        price = "market" if order.price is None else order.price
        what = (names.order(order.order_id), order.order_id.market, order.side, price)
        rows.append((*what, order.remaining, order.filled, order.outcome)[: None if total else -1])
    lines = table(heads if total else heads[:-1], rows) if rows else [Line(none, "dim")]
    if total.get("total", 0) > len(shown):
        lines.insert(0, Line(f"the newest {len(shown):,} of {total['total']:,} orders"))
    fields = [names.tell_order(order.order_id)[1] for order in shown]
    return Answer(lines, {"orders": fields, **total})


@click.command(cls=Command)
@click.argument("order_id", metavar="ID", callback=by(find_order), shell_complete=offer_orders)
async def order(session: SessionState, order_id: gb.OrderId) -> Answer:
    """One order, own or not, with its whole id."""
    if session.peer.order(order_id) is None:
        raise gb.UsageError(f"this peer holds no order {session.names.order(order_id)} (yet)")
    line, fields = session.names.tell_order(order_id)
    return Answer([line, Line(f"id: {order_id}", "dim")], {"order": fields})


@click.command(cls=Command)
@click.argument("count", type=COUNT, default=10, shell_complete=offer_more)
@in_market
async def trades(session: SessionState, count: int, market: str | None) -> Answer:
    """The latest trades, newest last.

    COUNT is 10 unless said. The time is the taker's, as it was signed. Until it is final a trade
    may be busted, if an earlier order comes in late (see the threat model).
    """
    names, symbol = session.names, market or session.market
    trades, total = session.peer.trades(symbol, last=count), session.trade_count(symbol)
    rows, fields = [], []
    for trade in trades:
        did = "buys from" if trade.taker_side == "buy" else "sells to"
        taker, maker = names.order(trade.taker), names.order(trade.maker)
        what = trade.price, trade.quantity, taker, did, maker, "final" if trade.final else ""
        rows.append((f"{trade.time:%Y-%m-%d %H:%M:%S}", *what))
        fields.append(names.tell_trade(trade)[1])
    shown = f"{len(rows):,} of " if total > len(rows) else ""
    tones: list[Tone] = ["good" if told["own_side"] else "plain" for told in fields]
    lines = [Line(f"{symbol}: {shown}{total:,} trade{'s' * (total != 1)}")]
    if trades:
        heads = ("time (UTC)", ">price", ">quantity", "taker", "", "maker", "")
        lines += table(heads, rows, tones)
    told = {"market": symbol, "total": total, "trades": fields}
    return Answer(lines if total else [Line(f"{symbol}: no trades yet", "dim")], told)


of_member = click.option(
    "--member", "author", metavar="KEY", callback=by_key, shell_complete=offer_keys
)


def ledger_page(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a command the parameters that select a page of the ledger."""
    count = click.IntRange(1, 10_000)
    parameters = (
        click.argument("count", type=count, default=20, shell_complete=offer_more),
        in_market,
        click.option(
            "--from", "start", metavar="NUMBER", type=click.IntRange(0), help="Of a trade."
        ),
        of_member,
        click.option("--after", metavar="TIME", callback=by_time, help="2026-01-31T12:00, in UTC."),
        click.option("--before", metavar="TIME", callback=by_time),
    )
    for parameter in reversed(parameters):
        command = parameter(command)
    return command


@click.command(cls=Command)
@click.argument("which", type=click.Choice(["final"]), required=False, shell_complete=offer_more)
@in_market
@of_member
async def position(
    session: SessionState, which: str | None, market: str | None, author: gb.PeerId | None
) -> Answer:
    """Your position and cash, in all markets or in one.

    The position is bought minus sold, and the cash is received minus paid. Tentative trades count,
    unless you write `position final`. `member bob` shows bob's.
    """
    return answer_position(session.peer, market, author, final=which == "final")


@click.command(cls=Command)
@ledger_page
async def fills(session: SessionState, count: int, market: str | None, **filters: Any) -> Answer:
    """Your final fills from the ledger, oldest first.

    COUNT is the number of trades, 20 by default. A trade with yourself is two fills. Pages and
    filters work as in `ledger`; `member bob` shows bob's fills.

    \b
    fills from 500
    fills 100 in BTC-USD after 2026-01-31
    """
    return await answer_fills(session.peer, market or session.market, count, **filters)


@click.command(cls=Command)
@ledger_page
async def ledger(session: SessionState, count: int, market: str | None, **filters: Any) -> Answer:
    """Final trades from the ledger, oldest first.

    COUNT is 20 unless said. Each market numbers its trades from 0. What this peer lacks is fetched
    from others. `gossipbook trades STORE` exports the ledger as CSV.

    \b
    ledger from 500
    ledger 100 member bob after 2026-01-31
    """
    return await tell_ledger(session.peer, market or session.market, count, **filters)
