"""Prompt commands that show markets, books, orders, trades and positions."""

from collections.abc import Callable
from datetime import datetime
from typing import Any

import click

import gossipbook as gb
from gossipbook.book.order_book import LADDER_HEADS, ladder_row
from gossipbook.cli.common.output import Answer, Line, Tone, quoted, table
from gossipbook.cli.common.terms import answer_terms, state_of
from gossipbook.cli.prompt.arguments import (
    COUNT,
    Command,
    convert_key,
    convert_time,
    converter,
    find_market,
    in_market,
    offer_keys,
    offer_markets,
    offer_optional,
    order_argument,
)
from gossipbook.cli.prompt.ledger_page import answer_ledger, time_and_market
from gossipbook.cli.prompt.members import require_not_retired
from gossipbook.cli.prompt.needs_witnesses import REFUSED_FILTERS
from gossipbook.cli.prompt.positions import (
    answer_bill,
    answer_fills,
    answer_final_fills,
    answer_funds,
    answer_position,
    answer_tentative_fills,
)
from gossipbook.cli.prompt.rounds import folded_table
from gossipbook.cli.prompt.state import SessionState
from gossipbook.cli.prompt.symbols import answer_symbols, best_prices
from gossipbook.peer import inspection
from gossipbook.peer.core.member_lookup import find_key, known_keys
from gossipbook.peer.core.needs_witnesses import no_finality
from gossipbook.services.json_fields import market_fields, pick
from gossipbook.services.recent_trades import read_recent
from gossipbook.util.plurals import counted, plural

optional_market = click.argument(
    "market", required=False, callback=converter(find_market), shell_complete=offer_markets
)


@click.command(cls=Command)
@optional_market
async def market(session: SessionState, market: str | None) -> Answer:
    """Select the current market, or show it.

    At a terminal, the prompt follows from a round that is over to the next: from MUG-1 to MUG-2. It
    stays in a market that was already over when you selected it.

    If there are several markets, a script selects one first, or writes `in SYMBOL`.

    \b
    market ITEM/sword    any market of the family ITEM/*, also a new one
    market CPU/next      the slot that closes next; also CPU/next+1, CPU/next-1
    """
    if market is not None:
        session.selection.choose(market)
    peer, symbol = session.peer, session.market
    is_new = not peer.genesis.lists(symbol) and not any(best_prices(peer, symbol))
    text = f"trading in {symbol}, which has no open order" if is_new else f"trading in {symbol}"
    return Answer([Line(text)], {"market": symbol})


@click.command(cls=Command)
async def markets(session: SessionState) -> Answer:
    """List the markets with their units, best prices and trade counts."""
    heads = ("", "market", ">tick", ">lot", ">best bid", ">best ask", ">trades", ">own open")
    has_terms = any(market.has_terms for market in session.peer.genesis.markets)
    current, rows, fields = session.selection.current, [], []
    listed = current and inspection.listed_symbol(session.peer, current)
    for market in session.peer.genesis.markets:
        symbol = market.symbol
        bid, ask = best_prices(session.peer, symbol)
        row = {
            "market": symbol,
            **pick(market, "tick_size", "lot_size"),
            "best_bid": bid,
            "best_ask": ask,
            "trades": session.trade_count(symbol),
        }
        row["own_open"] = inspection.open_order_count(session.peer, symbol)
        if has_terms:
            row["state"] = state_of(session.peer, market)
        rows.append(("*" if symbol == listed else "", *row.values()))
        fields.append(row | market_fields(market))
    shown_heads = (*heads, "state") if has_terms else heads
    lines = folded_table(session.peer, shown_heads, rows, "terms", keep=listed)
    if any(market.family for market in session.peer.genesis.markets):
        lines.append(Line("`symbols` lists the markets of a family", "dim"))
    return Answer(lines, {"markets": fields, "current": current})


@click.command(cls=Command)
@click.argument(
    "family", required=False, callback=converter(find_market), shell_complete=offer_markets
)
@click.argument("count", type=COUNT, default=100)
async def symbols(session: SessionState, family: str | None, count: int) -> Answer:
    """List the markets of a family that have open orders.

    Without FAMILY, it lists those of all families. COUNT is 100 by default. To open another market,
    place an order in it.
    """
    return answer_symbols(session.peer, family, count)


@click.command(cls=Command)
@optional_market
async def terms(session: SessionState, market: str | None) -> Answer:
    """Show a market's trading hours and funds, and whether it is open."""
    return answer_terms(session.peer, market or session.market)


@click.command(cls=Command)
@click.argument("who", metavar="[KEY|all]", required=False, shell_complete=offer_keys)
@in_market
async def funds(session: SessionState, who: str | None, market: str | None) -> Answer:
    """Show available funds: how much you can still sell and spend.

    These are your allotted funds, adjusted for trades, minus the amounts that open orders reserve.
    `funds bob` shows one member's, and `funds all` every member's. For a member who is called
    "all", write `funds All`.
    """
    peer, current = session.peer, session.selection.current
    is_name = who != "all" and "all" in map(str.lower, peer.all_names.values())
    if who is not None and who.lower() == "all" and not is_name:
        named = {key for listed in peer.genesis.markets for key in listed.funds or () if key}
        keys = peer.membership.members or {*known_keys(peer), *named}
        active = [key for key in keys if not inspection.is_log_closed(peer, key)]
        return answer_funds(peer, active, market, current=current)
    key = peer.peer_id if who is None else find_key(peer, who)
    require_not_retired(peer, key)
    return answer_funds(peer, [key], market, current=current)


@click.command(cls=Command)
@click.argument("depth", type=COUNT, default=10, shell_complete=offer_optional)
@in_market
async def book(session: SessionState, depth: int, market: str | None) -> Answer:
    """Show bids and asks, with the best prices in the middle.

    DEPTH is the number of price levels per side, 10 by default.
    """
    symbol = market or session.market
    own = session.open_orders(symbol)
    bids, asks = session.peer.depth(symbol, depth)
    rows: list[tuple[object, ...]] = []
    tones: list[Tone] = []
    for level in (*asks[::-1], *bids):
        at_level = [order.order_id for order in own if order.price == level.price]
        yours = " ".join(map(session.names.order, at_level[:5]))
        more = f" and {len(at_level) - 5} more" if len(at_level) > 5 else ""
        is_bid = level in bids
        rows.append((*ladder_row(level, "buy" if is_bid else "sell"), yours + more))
        tones.append("good" if is_bid else "bad")
    lines = [Line(symbol), *table((*LADDER_HEADS, "yours"), rows, tones)]
    keys = ("price", "quantity", "orders")
    sides = {"bids": [pick(bid, *keys) for bid in bids], "asks": [pick(ask, *keys) for ask in asks]}
    fields = {"market": symbol, **sides, "root": session.peer.book(symbol).root.hex()}
    return Answer(lines if rows else [Line(f"{symbol}: the book is empty", "dim")], fields)


@click.command(cls=Command)
@click.argument("which", type=click.Choice(["all"]), required=False, shell_complete=offer_optional)
@click.argument("count", type=COUNT, default=100, shell_complete=offer_optional)
@in_market
async def orders(
    session: SessionState, which: str | None, count: int, market: str | None
) -> Answer:
    """List own open orders; with `all`, closed ones too.

    `orders all` shows the newest 100, or COUNT. An order's number counts this key's entries, and
    survives a restart. Two orders with one number, as after a lost store, get suffixes: #3-9f3a.
    Orders that closed long ago are pruned.
    """
    inspection.require_history(session.peer, "orders are")
    names = session.names
    heads: tuple[str, ...] = ("id", "market", "side", ">price", ">remaining", ">filled")
    if_empty = "no open orders (`orders all` shows closed ones)"
    total = None  # only a list of all orders is shortened
    shown = session.open_orders(market)
    if which == "all":
        own = [
            order_id
            for order_id in names.own_orders()
            if market
            in (None, order_id.market, inspection.listed_symbol(session.peer, order_id.market))
        ]
        shown = [order for order_id in own[-count:] if (order := session.peer.order(order_id))]
        heads += ("state",)
        if_empty = "no orders are known"
        total = len(own)
    rows = []
    for order in shown:
        price = "market" if order.price is None else order.price
        cells = (names.order(order.order_id), order.order_id.market, order.side, price)
        row = (*cells, order.remaining, order.filled, order.outcome)[: len(heads)]
        rows.append((*row, quoted(order.ref)))
    lines = table((*heads, "?ref"), rows) if rows else [Line(if_empty, "dim")]
    fields = [names.describe_order(order.order_id)[1] for order in shown]
    if total is None:
        return Answer(lines, {"orders": fields})
    if total > len(shown):
        lines.insert(0, Line(f"the newest {len(shown):,} of {total:,} orders"))
    return Answer(lines, {"orders": fields, "total": total})


@click.command(cls=Command)
@order_argument
async def order(session: SessionState, order_id: gb.OrderId) -> Answer:
    """Show any member's order, with its full id."""
    line, fields = session.names.describe_order(order_id)
    if session.peer.order(order_id) is None:
        why = " (yet)" if fields["state"] == "waiting" else ": it was pruned, or never existed"
        raise gb.UsageError(f"this peer holds no order {session.names.order(order_id)}{why}")
    return Answer([line, Line(f"id: {order_id}", "dim")], {"order": fields})


@click.command(cls=Command)
@click.argument("count", type=COUNT, default=10, shell_complete=offer_optional)
@in_market
async def trades(session: SessionState, count: int, market: str | None) -> Answer:
    """List the latest trades, newest last.

    COUNT is 10 by default. The time is the taker's signed timestamp. Until a trade is final, it may
    be busted (rolled back), for example if an earlier order arrives late, or an order expires.
    """
    names, symbol = session.names, market or session.market
    trades, _ = await read_recent(session.peer, symbol, count)
    total = session.trade_count(symbol) if session.peer.genesis.lists(symbol) else None
    rows, fields = [], []
    for trade in trades:
        verb = "buys from" if trade.taker_side == "buy" else "sells to"
        taker, maker = names.side(trade.taker), names.side(trade.maker)
        cells = trade.price, trade.quantity, taker, verb, maker, "final" if trade.final else ""
        refs = quoted(trade.taker_ref), quoted(trade.maker_ref)
        rows.append((*time_and_market(trade, symbol), *cells, *refs))
        fields.append(names.describe_trade(trade)[1])
    shown = f"the latest {counted(len(rows), 'trade')}"
    if total is not None:
        shown = f"{len(rows):,} of " if total > len(rows) else ""
        shown += f"{total:,} {plural('trade', total)}"
    tones: list[Tone] = ["good" if row["own_side"] else "plain" for row in fields]
    state = "" if session.peer.genesis.witnesses else " (tentative)"
    lines = [Line(f"{symbol}: {shown}{state}")]
    if trades:
        heads = ("time (UTC)", "?market", ">price", ">quantity", "taker", "", "maker", "")
        lines += table((*heads, "?taker's ref", "?maker's ref"), rows, tones)
    report = {"market": symbol, "total": total, "trades": fields}
    return Answer(lines if total or trades else [Line(f"{symbol}: no trades yet", "dim")], report)


of_member = click.option(
    "--member", "author", metavar="KEY", callback=convert_key, shell_complete=offer_keys
)


def ledger_page(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the parameters that select a page of the ledger to a command."""
    count = click.IntRange(1, 10_000)
    parameters = (
        click.argument("count", type=count, default=20, shell_complete=offer_optional),
        in_market,
        click.option(
            "--from",
            "start",
            metavar="NUMBER",
            type=click.IntRange(0),
            help="The first trade's number.",
        ),
        of_member,
        click.option(
            "--after", metavar="TIME", callback=convert_time, help="2026-01-31T12:00, in UTC."
        ),
        click.option("--before", metavar="TIME", callback=convert_time),
    )
    for parameter in reversed(parameters):
        command = parameter(command)
    return command


@click.command(cls=Command)
@click.argument(
    "which", type=click.Choice(["final"]), required=False, shell_complete=offer_optional
)
@in_market
@of_member
async def position(
    session: SessionState, which: str | None, market: str | None, author: gb.PeerId | None
) -> Answer:
    """Show your position and cash, in all markets or in one.

    The position is bought minus sold, and the cash is received minus paid. They cover all of a
    member's keys. Tentative trades count, unless you write `position final`. `member bob` shows
    bob's.
    """
    return answer_position(
        session.peer, market, author, final=which == "final", current=session.selection.current
    )


@click.command(cls=Command)
@ledger_page
async def fills(session: SessionState, count: int, market: str | None, **filters: Any) -> Answer:
    """List your final fills from the ledger, oldest first.

    COUNT is the number of trades, 20 by default. A trade with yourself is two fills. Pages and
    filters work as in `ledger`; `member bob` shows bob's fills.

    \b
    fills from 500
    fills 100 in BTC-USD after 2026-01-31
    """
    peer, symbol = session.peer, market or session.market
    if peer.genesis.witnesses:
        return await answer_fills(peer, symbol, limit=count, **filters)
    if any(value is not None for value in filters.values()):
        raise no_finality(peer.genesis, REFUSED_FILTERS)
    return answer_tentative_fills(peer, symbol, count)


@click.command(cls=Command)
@ledger_page
async def ledger(session: SessionState, count: int, market: str | None, **filters: Any) -> Answer:
    """List final trades from the ledger, oldest first.

    COUNT is 20 by default. Each market numbers its trades from 0. Trades that this peer lacks are
    fetched from other peers. `gossipbook trades STORE` exports the ledger as CSV.

    \b
    ledger from 500
    ledger 100 member bob after 2026-01-31
    """
    return await answer_ledger(session.peer, market or session.market, limit=count, **filters)


@click.command("final-fills", cls=Command)
@click.argument("count", type=click.IntRange(1, 10_000), default=20, shell_complete=offer_optional)
@click.option("--from", "cursor", metavar="CURSOR", help="Where the previous answer ended.")
@click.option("--after", metavar="TIME", callback=convert_time, help="Begin anew at this time.")
async def final_fills(
    session: SessionState, count: int, cursor: str | None, after: datetime | None
) -> Answer:
    """List your final fills in all markets, each exactly once.

    COUNT is the number of trades, 20 by default. Each answer ends with a cursor for the next one,
    which stays valid after a restart.
    """
    if cursor is not None and after is not None:
        raise gb.UsageError("`after` would skip or repeat the fills of a cursor; give one of them")
    return await answer_final_fills(session.peer, cursor or after, count)


@click.command(cls=Command)
@in_market
@of_member
async def bill(session: SessionState, market: str | None, author: gb.PeerId | None) -> Answer:
    """Sum your final trades in one market, also of a family.

    It waits until your orders are final, and fails after 30 seconds. `member bob` shows bob's bill.
    `gossipbook trades STORE --net` exports the bills of all members and markets.
    """
    return await answer_bill(session.peer, market or session.market, author)
