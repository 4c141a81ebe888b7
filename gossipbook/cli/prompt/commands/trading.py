"""Prompt commands that place, cancel and replace orders."""

from datetime import timedelta
from inspect import cleandoc
from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.book.order_types import BY_NAME
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.common.terms import (
    explain_rejection,
)
from gossipbook.cli.prompt.arguments import (
    COUNT,
    Command,
    by,
    find_open_order,
    find_order,
    in_market,
    offer_more,
    offer_orders,
    read_duration,
    read_number,
    require_open,
)
from gossipbook.cli.prompt.state import SessionState
from gossipbook.services.json_fields import Fields

MOST_AT_ONCE = 256  # commands that one submit takes
TRADES_SEARCHED = 10_000  # for those of a command that was applied a moment ago
TYPE = click.Choice([*list(BY_NAME)[1:], "gtc"])  # gtc last: nobody needs to write it
MARKET_ORDER = click.Choice(["market"])

for_a_while = click.option(
    "--for", "expires", metavar="TIME", callback=by(read_duration), help="When it ends: 10m."
)
with_id = click.option(
    "--id", "client_id", metavar="NUMBER", type=COUNT, help="So that it can be repeated."
)


@click.command(cls=Command)
@click.argument("amount", callback=by(read_number))
@click.argument("price", metavar="PRICE|market", shell_complete=MARKET_ORDER.shell_complete)
@click.argument("kind", type=TYPE, required=False, shell_complete=offer_more)
@in_market
@for_a_while
@with_id
async def buy(
    session: SessionState,
    amount: str,
    price: str,
    kind: str | None,
    market: str | None,
    expires: timedelta | None,
    client_id: int | None,
) -> Answer:
    """Place an order; `sell` is written like `buy`.

    The amount comes first: 100 50 is 100 at 50 each, or better.

    \b
    {order_types}
    buy 100 market      takes whatever prices the book offers; never rests
    buy 100 50 for 10m  ends after ten minutes, even if your peer is gone
    buy 100 50 id 7     written again, it places nothing twice

    There is no short form without a price: a forgotten price is no market order. An id is a number
    that rises from line to line.
    """
    side: gb.Side = "buy" if session.verb == "buy" else "sell"
    symbol = market or session.market
    if price.lower() != "market":
        how: Fields = {"price": read_number(session, price), "quantity": amount, "expires": expires}
        how |= BY_NAME[kind or "gtc"].arguments
        return await submit(session, gb.LimitOrder(symbol, side, **how), client_id)
    if word := kind or (expires and "for"):
        raise gb.UsageError(f"a market order takes no {word}: it never rests in the book")
    return await submit(session, gb.MarketOrder(symbol, side, quantity=amount), client_id)


def explain_order_types(text: str) -> str:
    """The help text with a line for each order type; gtc needs no word."""
    lines = [
        f"buy 100 50 {'' if name == 'gtc' else name:<7}  {order_type.meaning}"
        for name, order_type in BY_NAME.items()
    ]
    return cleandoc(text).format(order_types="\n".join(lines))


buy.help = explain_order_types(str(buy.help))


@click.command(cls=Command)
@click.argument("orders", metavar="ID...|all", nargs=-1, required=True, shell_complete=offer_orders)
@in_market
async def cancel(session: SessionState, orders: tuple[str, ...], market: str | None) -> Answer:
    """Take back what remains of own orders.

    ID is the number that an order got (#3 or 3), or a whole order id. `cancel all` means all own
    open orders, in all markets or in one.
    """
    if [word.lower() for word in orders] == ["all"]:
        order_ids = sorted(
            await session.peer._orders_to_cancel(market), key=lambda order: order[2:]
        )
        shown = {order.order_id for order in session.open_orders(market)}
    elif market is None:
        found: dict[gb.OrderId, None] = {}
        for word in dict.fromkeys(orders):
            found[find_open_order(session, word)] = None
            if len(found) % MOST_AT_ONCE == 0:
                await trio.sleep(0)  # a line may name thousands, and the peer has links
        order_ids, shown = list(found), set(found)
    else:
        raise gb.UsageError("an order has its market; write `in` only after `cancel all`")
    told = []
    for start in range(0, len(order_ids), MOST_AT_ONCE):
        batch = order_ids[start : start + MOST_AT_ONCE]
        async with session.news.answering:
            cancels = [gb.CancelOrder(order_id) for order_id in batch]
            try:
                receipts = await session.peer.submit(cancels)
            except gb.GossipbookError as error:
                if start == 0:
                    raise
                raise gb.GossipbookError(
                    f"{start:,} of {len(order_ids):,} cancellations were submitted, then the next "
                    f"failed: {error}; `orders` lists what is still open"
                ) from error
            told += [session.names.tell_order(order_id) for order_id in batch if order_id in shown]
            session.news.note_answered(receipts)
    lines = [line for line, _ in told] or [Line("no open orders to cancel")]
    return Answer(lines, {"orders": [fields for _, fields in told]})


@click.command(cls=Command)
@click.argument("order_id", metavar="ID", callback=by(find_order), shell_complete=offer_orders)
@click.option("--price", metavar="PRICE", callback=by(read_number))
@click.option("--quantity", metavar="AMOUNT", callback=by(read_number), help="The new remainder.")
@click.option("--reduce", "reduce_by", metavar="AMOUNT", callback=by(read_number), help="Less by.")
@for_a_while
@with_id
async def replace(
    session: SessionState, order_id: gb.OrderId, client_id: int | None, **changes: Any
) -> Answer:
    """Change an own open order; it keeps its number.

    Less at the same price keeps the place in the queue; anything else loses it.

    \b
    replace 3 price 51
    replace 3 quantity 20
    replace 3 price 51 reduce 5
    replace 3 for 10m           ends ten minutes from now
    """
    # The first attempt of a repeated line may itself have closed the order.
    if client_id is None or await is_unused(session.peer, client_id):
        require_open(session, order_id)
    return await submit(session, gb.ReplaceOrder(order_id, **changes), client_id)


async def is_unused(peer: gb.Peer, client_id: int) -> bool:
    """Return whether it is certain that no call with this id was submitted."""
    try:
        return not await peer.receipts(client_id)
    except gb.ClientIdTooOld:
        return False


async def submit(session: SessionState, command: gb.Command, client_id: int | None) -> Answer:
    """Submit a command that may trade at once, and tell the result."""
    peer, names = session.peer, session.names
    async with session.news.answering:
        receipt = await peer.submit(command, client_id=client_id)
        line, fields = names.tell_order(receipt.order_id)
        outcome, details = peer.outcome(receipt.command_id), Fields()
        session.news.note_answered([receipt])
    latest = peer.trades(receipt.order_id.market, last=TRADES_SEARCHED)
    own = [trade for trade in latest if trade.command_id == receipt.command_id]
    trades = [names.tell_trade(trade) for trade in own]
    lines = [*(line for line, _ in trades), line]
    if isinstance(outcome, gb.Rejected):
        more, details = explain_rejection(peer, receipt.order_id.market, outcome.reason)
        if isinstance(command, gb.ReplaceOrder):
            lines.append(Line(f"the replacement was {outcome}{more}", "bad"))
            details["rejected"] = outcome.reason
        else:
            lines[-1] = line._replace(text=line.text + more)
    if not peer.caught_up:
        text = "this may change: orders that others hold are not here yet (`wait caught-up`)"
        lines.append(Line(text, "bad"))
    told = [trade_fields for _, trade_fields in trades]
    return Answer(lines, {"caught_up": peer.caught_up, "order": fields, "trades": told, **details})
