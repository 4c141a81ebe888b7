"""Prompt commands that place, cancel and replace orders."""

from datetime import timedelta
from inspect import cleandoc
from itertools import pairwise
from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.book.order_types import BY_NAME
from gossipbook.book.payload import MAX_COMMANDS
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.common.terms import explain_rejection
from gossipbook.cli.prompt.arguments import (
    COUNT,
    Command,
    convert_duration,
    converter,
    find_open_order,
    in_market,
    offer_optional,
    offer_orders,
    order_argument,
    read_number,
    read_ref,
    require_open,
)
from gossipbook.cli.prompt.state import SessionState, once_certain
from gossipbook.peer import inspection
from gossipbook.services.json_fields import Fields

TRADES_SEARCHED = 10_000  # recent trades to search for the fills of a new command
TYPE = click.Choice([*list(BY_NAME)[1:], "gtc"])  # gtc is the default, so it comes last
MARKET_ORDER = click.Choice(["market"])
SPARE_WORD_REMEDIES = {
    "--ref": 'a reference with spaces needs double quotes: ref "two words"',
    "--in": "a symbol has no spaces",
}

with_expiry = click.option(
    "--for",
    "expires",
    metavar="TIME",
    callback=convert_duration,
    help="Expiry, such as 10m.",
)
with_id = click.option(
    "--id", "client_id", metavar="NUMBER", type=COUNT, help="Idempotency key, for safe retries."
)


class OrderCommand(Command):
    """`buy` or `sell`. Click would take the second word of a reference for the order's type."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:  # as for completion
            _refuse_spare_word(args)
        return super().parse_args(ctx, args)


def _refuse_spare_word(words: list[str]) -> None:
    """Raise if an option's value is followed by a word that is no amount, price or type."""
    option, argument_count = None, 0
    for before, word in pairwise(["", *words]):
        if before.startswith("--"):
            option = before.lower()
        elif not word.startswith("--"):
            argument_count += 1
            if option and argument_count > 2 and word.lower() not in TYPE.choices:
                remedy = SPARE_WORD_REMEDIES.get(option, f"`{option[2:]}` takes one word")
                raise gb.UsageError(f"{word[:60]!r} is a spare word; {remedy}")


@click.command(cls=OrderCommand)
@click.argument("amount", callback=converter(read_number))
@click.argument("price", metavar="PRICE|market", shell_complete=MARKET_ORDER.shell_complete)
@click.argument("kind", type=TYPE, required=False, shell_complete=offer_optional)
@in_market
@with_expiry
@with_id
@click.option(
    "--ref", metavar="TEXT", callback=converter(read_ref), help="What the order is for; public."
)
async def buy(
    session: SessionState,
    amount: str,
    price: str,
    kind: str | None,
    market: str | None,
    expires: timedelta | None,
    client_id: int | None,
    ref: str | None,
) -> Answer:
    """Place an order; `buy` and `sell` take the same arguments.

    The amount comes first: 100 50 is 100 at 50 each, or better.

    \b
    {order_types}
    buy 100 market      takes whatever prices the book offers; never rests
    buy 100 50 for 10m  expires in ten minutes, even if your peer is offline
    buy 100 50 id 7     is idempotent: a retry places no second order
    buy 100 50 ref job  has a reference, which both sides see; ref "two words"

    The price is required, so that omitting it never places a market order. Each new id must be
    greater than the previous one.
    """
    side: gb.Side = "buy" if session.verb == "buy" else "sell"
    symbol = market or session.market
    if price.lower() != "market":
        terms: Fields = {
            "price": read_number(session, price),
            "quantity": amount,
            "expires": expires,
            "ref": ref,
        }
        terms |= BY_NAME[kind or "gtc"].arguments
        return await submit(session, gb.LimitOrder(symbol, side, **terms), client_id)
    if word := kind or (expires and "for"):
        raise gb.UsageError(f"a market order takes no {word}: it never rests in the book")
    return await submit(session, gb.MarketOrder(symbol, side, quantity=amount, ref=ref), client_id)


def explain_order_types(text: str) -> str:
    """Insert a line for each order type into the help text; gtc is the default."""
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
    """Cancel the remainder of own orders.

    ID is an order's number (#3 or 3), or its full id. `cancel all` cancels all own open orders, in
    all markets or in one.
    """
    results: list[tuple[Line, Fields]] = []

    async def cancel_and_show_open(order_ids: list[gb.OrderId]) -> None:
        shown = {order.order_id for order in session.open_orders(market)}
        order_ids.sort(key=lambda order_id: (order_id not in shown, order_id[2:]))
        results.extend(await _submit_cancels(session, order_ids, shown))

    if [word.lower() for word in orders] == ["all"]:
        await inspection.cancel_orders_with(session.peer, market, cancel_and_show_open)
    elif market is None:
        found: dict[gb.OrderId, None] = {}
        for word in dict.fromkeys(orders):
            found[find_open_order(session, word)] = None
            if len(found) % MAX_COMMANDS == 0:
                await trio.sleep(0)  # a line may list thousands; let the links run
        results = await _submit_cancels(session, list(found), set(found))
    else:
        raise gb.UsageError("an order id implies its market; write `in` only after `cancel all`")
    results.sort(key=lambda result: result[1].get("time", ""))
    lines = [line for line, _ in results] or [Line("no open orders to cancel")]
    return Answer(lines, {"orders": [fields for _, fields in results]})


async def _submit_cancels(
    session: SessionState, order_ids: list[gb.OrderId], shown: set[gb.OrderId]
) -> list[tuple[Line, Fields]]:
    """Cancel orders in batches, and describe those in ``shown``."""
    results = []
    for start in range(0, len(order_ids), MAX_COMMANDS):
        batch = order_ids[start : start + MAX_COMMANDS]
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
            results += [
                session.names.describe_order(order_id) for order_id in batch if order_id in shown
            ]
            session.news.note_answered(receipts)
    return results


@click.command(cls=Command)
@order_argument
@click.option("--price", metavar="PRICE", callback=converter(read_number))
@click.option(
    "--quantity", metavar="AMOUNT", callback=converter(read_number), help="The new remainder."
)
@click.option(
    "--reduce",
    "reduce_by",
    metavar="AMOUNT",
    callback=converter(read_number),
    help="The amount to subtract.",
)
@with_expiry
@with_id
async def replace(
    session: SessionState, order_id: gb.OrderId, client_id: int | None, **changes: Any
) -> Answer:
    """Amend an own open order; it keeps its number.

    A smaller quantity at the same price keeps time priority; a new price or more quantity loses it.

    \b
    replace 3 price 51
    replace 3 quantity 20
    replace 3 price 51 reduce 5
    replace 3 for 10m           expires ten minutes from now
    """
    if all(value is None for value in changes.values()):
        raise gb.UsageError("this changes nothing; add `price`, `quantity`, `reduce` or `for`")
    if changes["quantity"] is not None and changes["reduce_by"] is not None:
        raise gb.UsageError("`quantity` and `reduce` both set the size; give one of them")
    # The first attempt of a repeated line may itself have closed the order.
    if client_id is None or await is_unused(session.peer, client_id):
        require_open(session, order_id)
    return await submit(session, gb.ReplaceOrder(order_id, **changes), client_id)


@click.command("last-id", cls=Command)
async def last_id(session: SessionState) -> Answer:
    """Show the highest `id` that your key has used."""
    last = await once_certain(session.peer.last_client_id, "the last id is")
    return Answer([Line(str(last or "none"))], {"last_client_id": str(last) if last else None})


async def is_unused(peer: gb.Peer, client_id: int) -> bool:
    """Return whether it is certain that nothing was submitted with this ``client_id``."""
    try:
        return not await peer.receipts(client_id)
    except gb.ClientIdTooOld:
        return False


async def submit(session: SessionState, command: gb.Command, client_id: int | None) -> Answer:
    """Submit a command, and report its immediate trades and the order's state."""
    peer, names = session.peer, session.names
    async with session.news.answering:
        signed_before = inspection.own_numbers(peer)
        receipt = await peer.submit(command, client_id=client_id)
        line, fields = names.describe_order(receipt.order_id)
        outcome, details = peer.outcome(receipt.command_id), Fields()
        # A repeated `id` causes no event, so whatever follows about its order is news.
        if not any(receipt.command_id.seq in numbers for numbers in signed_before):
            session.news.note_answered([receipt])
    latest = peer.trades(receipt.order_id.market, last=TRADES_SEARCHED)
    own = [trade for trade in latest if trade.command_id == receipt.command_id]
    trades = [names.describe_trade(trade) for trade in own]
    lines = [*(line for line, _ in trades), line]
    if isinstance(outcome, gb.Rejected):
        suffix, details = explain_rejection(peer, receipt.order_id.market, outcome.reason)
        if isinstance(command, gb.ReplaceOrder):
            lines.append(Line(f"the replacement was {outcome}{suffix}", "bad"))
            details["rejected"] = outcome.reason
        else:
            lines[-1] = line._replace(text=line.text + suffix)
    if not peer.caught_up:
        text = "this outcome may change: the peer may still lack earlier orders (`wait caught-up`)"
        lines.append(Line(text, "bad"))
    fills = [trade_fields for _, trade_fields in trades]
    return Answer(lines, {"caught_up": peer.caught_up, "order": fields, "trades": fills, **details})
