"""The commands of the prompt: each is one function that click parses, explains and completes.

Click's options are written as words: `book 5 in BTC-USD` stands for `book 5 --in BTC-USD`.
"""

import re
from collections.abc import Callable, Sequence
from datetime import timedelta
from inspect import cleandoc
from itertools import zip_longest
from typing import Any, TypeAlias

import click
import trio
from click.shell_completion import CompletionItem, ShellComplete

import gossipbook as gb
from gossipbook.book.order_types import BY_NAME
from gossipbook.cli.common.output import Answer, Line, Names, Tone, table
from gossipbook.cli.common.settlement import read_time
from gossipbook.cli.common.terms import (
    answer_funds,
    answer_terms,
    explain_rejection,
    parse_time,
    state_of,
)
from gossipbook.cli.prompt.ledger_page import tell_ledger
from gossipbook.cli.prompt.listings import ListOptions, approve_listing, find_symbol, read_listing
from gossipbook.cli.prompt.members import (
    approve,
    find_key,
    known_keys,
    require_not_ended,
    tell_members,
)
from gossipbook.cli.prompt.names import give_name
from gossipbook.cli.prompt.notifications import News, Notice
from gossipbook.cli.prompt.positions import answer_fills, answer_position
from gossipbook.cli.prompt.status import tell_status
from gossipbook.cli.prompt.upgrading import approve_upgrade
from gossipbook.genesis import time_at
from gossipbook.replica.checkpoint import Vouched
from gossipbook.services.health import problems, warnings, why_behind
from gossipbook.services.json_fields import Fields, link_fields, market_fields, peer_fields, pick

KEYWORDS = (
    *("in", "within", "price", "quantity", "reduce", "for", "id"),
    *("tick", "lot", "self-trade", "from", "member", "after", "before"),
)
LIST_KEYWORDS = ("cash", "opens", "closes", "clear", "pending")  # elsewhere, CASH is a symbol
FLAGS = ("witness", "no-witness", "force")
ALIASES = {"exit": "quit", "bye": "quit", "?": "help"}
MOST_AT_ONCE = 256  # commands that one submit takes
MOST_COMPLETED = 50  # own orders or members that are offered
TRADES_SEARCHED = 10_000  # for those of a command that was applied a moment ago
POLL_S = 0.02


class Session:
    """One user at one peer. One command is carried out at a time."""

    def __init__(
        self, peer: gb.Peer, store: str = "", tell: Callable[[Notice], None] = lambda notice: None
    ) -> None:
        self.peer = peer
        self.store = store
        self.market = self.symbols[0]
        self.names = Names(peer)
        self.news = News(peer, self.names, tell)
        self.verb = ""  # the command that is carried out

    @property
    def symbols(self) -> list[str]:
        """The markets; witnesses may list more."""
        return [market.symbol for market in self.peer.genesis.markets]

    async def answer(self, line: str) -> Answer:
        """Carry out one line. The answer to an empty line or a remark (#) is empty.

        Raises UsageError for a wrong line, the errors of ``Peer.submit``, and click's Exit if the
        user wants to leave. Cancelling does not take back a submit that was taken.
        """
        words = as_options(line.split())
        if not words or words[0].startswith("#"):
            return Answer([], {})
        self.verb = ALIASES.get(words[0].lower(), words[0].lower())
        try:
            for word in words:
                if word.startswith("--") and words.count(word) > 1:
                    raise click.UsageError(f"{word} is there twice.")
            with prompt.make_context(None, words, obj=self) as context:
                answering = prompt.invoke(context)
            lines, fields = await answering
        except click.UsageError as error:
            more = f"help {self.verb}" if error.ctx and error.ctx.parent else "help"
            what = bare(error.format_message())[:300].rstrip(".")
            raise gb.UsageError(f"{what}; `{more}` says more") from None
        return Answer(lines, {"command": self.verb, **fields})

    def complete(self, text: str) -> tuple[str, list[CompletionItem]]:
        """The word that is being typed, and its completions."""
        words = text.split()
        *before, typed = as_options(words if text and not text[-1].isspace() else [*words, ""])
        completer = ShellComplete(prompt, {"obj": self}, "", "")
        return typed, completer.get_completions(before, typed.lower())

    def summary(self) -> str:
        """Links, entries and the current market's best prices, in a few words."""
        peer, links = self.peer, len(self.peer.peers())
        bid, ask = [price or "-" for price in self.best_prices(self.market)]
        linked = f"{links} link{'s' * (links != 1)}{' (catching up)' * (not peer.caught_up)}"
        return f"{linked} | {peer.entry_count:,} entries | {self.market} {bid} / {ask}"

    def best_prices(self, symbol: str) -> list[str | None]:
        return [f"{side[0].price:f}" if side else None for side in self.peer.depth(symbol, 1)]

    def trade_count(self, symbol: str) -> int:
        return self.peer.replica.market(symbol).engine.totals.trades

    def open_orders(self, market: str | None = None) -> list[gb.OrderStatus]:
        """Own open orders, oldest first; in all markets if ``market`` is None."""
        orders = self.peer.orders(market)
        now = time_at(self.peer.running.local_ms)
        alive = [order for order in orders if order.expires is None or order.expires > now]
        return sorted(alive, key=lambda order: order.order_id[2:])


class Command(click.Command):
    """A function of the session. Its options are written as words."""

    ignore_unknown_options = True  # `buy 1 -3` has a wrong price, not an option -3

    def invoke(self, ctx: click.Context) -> Any:
        assert self.callback is not None, "it is made of a function"
        return self.callback(ctx.obj, **ctx.params)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """The options that are not typed yet."""
        options = super().shell_complete(ctx, f"--{incomplete}")
        return [CompletionItem(option.value[2:], help=option.help) for option in options]


class Commands(click.Group):
    """Commands in the order in which they are defined."""

    command_class = Command
    ignore_unknown_options = True

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return self.commands.get(ALIASES.get(cmd_name, cmd_name))


def as_options(words: Sequence[str]) -> list[str]:
    """The words, with dashes before each keyword that another word follows, and before flags."""
    options = [
        f"--{word.lower()}" if word.lower() in KEYWORDS and following is not None else word
        for word, following in zip_longest(words, words[1:])
    ]
    if words and words[0].lower() == "list":
        for at in range(2, len(words) - 1):
            if words[at].lower() in LIST_KEYWORDS and not options[at - 1].startswith("--"):
                options[at] = f"--{words[at].lower()}"
    return options[:2] + [f"--{word}" if word in FLAGS else word for word in options[2:]]


def bare(text: str) -> str:
    """A text of click's, without the dashes of options."""
    return text.replace("[OPTIONS] ", "").replace("--", "")


def by(find: Callable[[Session, str], object]) -> Callable[..., object]:
    """A click callback that passes a given word to ``find``."""
    return lambda context, param, text: None if text is None else find(context.obj, text)


def read_number(session: object, text: str) -> str:
    """An amount, a price or seconds. The market checks later whether it is on a tick."""
    if len(text) <= 60 and re.fullmatch(r"[0-9]+(\.[0-9]+)?", text):
        return text
    raise gb.UsageError(f"{text[:60]!r} is no number; write plain digits and a point: 12.50")


def read_duration(session: object, text: str) -> timedelta:
    """A length of time: 30s, 10m, 2h or 1d."""
    match = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)([smhd])", text.lower())
    if match and float(match[1]):
        return float(match[1]) * UNITS[match[2]]
    raise gb.UsageError(f"{text[:60]!r} is no length of time; write 30s, 10m, 2h or 1d")


def find_market(session: Session, text: str) -> str:
    """The market with this symbol, in capitals or not."""
    symbol = find_symbol(session.symbols, text)
    session.peer.genesis.market_index(symbol)  # raises UnknownMarket, which lists them
    return symbol


def find_order(session: Session, text: str) -> gb.OrderId:
    """An own order by its number (3 or #3), or any order by its whole id."""
    if "/" in text:
        return gb.OrderId.parse(text)
    label = f"#{text.removeprefix('#')[:40]}"
    if order_id := session.names.own_order(label):
        return order_id
    raise gb.UsageError(f"there is no own order {label}; `orders all` lists those that are known")


def find_open_order(session: Session, text: str) -> gb.OrderId:
    """An order that is not known to be closed."""
    order_id = find_order(session, text)
    require_open(session, order_id)
    return order_id


def require_open(session: Session, order_id: gb.OrderId) -> None:
    """Raise UsageError if the order is known to be closed."""
    order = session.peer.order(order_id)
    if order is not None and order.state != "open":
        label = session.names.order(order_id)
        raise gb.UsageError(f"nothing is left to {session.verb}: {label} is {order.outcome}")


Offer: TypeAlias = list[CompletionItem]


def offer_markets(context: click.Context, param: object, typed: str) -> Offer:
    return [CompletionItem(name) for name in context.obj.symbols if name.lower().startswith(typed)]


def offer_orders(context: click.Context, param: click.Parameter, typed: str) -> Offer:
    """Own open orders that are not named yet, and `all` if there may be several."""
    session, named = context.obj, context.params.get(param.name or "") or ()
    if "all" in named:
        return context.command.shell_complete(context, typed)
    orders = session.open_orders()[-MOST_COMPLETED:]
    offered = {session.names.order(order.order_id): str(order) for order in orders}
    for word in named:
        offered.pop(f"#{word.lstrip('#')}", None)
    if param.nargs == -1 and not named:
        offered["all"] = "own open orders"
    fitting = [label for label in offered if label.startswith((typed, f"#{typed}"))]
    return [CompletionItem(label, help=offered[label]) for label in fitting]


def offer_keys(context: click.Context, param: object, typed: str) -> Offer:
    """Members and witnesses, also proposed ones."""
    peer, names = context.obj.peer, context.obj.names
    keys = sorted((names.key(key), names.peer(key)) for key in known_keys(peer))
    fitting = [(key, name) for key, name in keys if key.lower().startswith(typed)]
    return [CompletionItem(key, help=name) for key, name in fitting[:MOST_COMPLETED]]


def offer_more(context: click.Context, param: click.Parameter, typed: str) -> Offer:
    """Completions for an argument that may be left out: its values, and options."""
    words = param.type.shell_complete(context, param, typed)
    return words + context.command.shell_complete(context, typed)


def offer_awaited(context: click.Context, param: click.Parameter, typed: str) -> Offer:
    if context.params["what"] == "closed":
        return offer_orders(context, param, typed)
    return offer_more(context, param, typed) if context.params["what"] in STATES else []


UNITS = {
    "s": timedelta(seconds=1),
    "m": timedelta(minutes=1),
    "h": timedelta(hours=1),
    "d": timedelta(days=1),
}
COUNT = click.IntRange(1)
TYPE = click.Choice([*list(BY_NAME)[1:], "gtc"])  # gtc last: nobody needs to write it
MARKET_ORDER = click.Choice(["market"])
STATES = ("caught-up", "equal")
AWAITED = click.Choice(["seconds", "peers", "entries", "trades", "closed", *STATES])
in_market = click.option(
    "--in", "market", metavar="SYMBOL", callback=by(find_market), shell_complete=offer_markets
)
for_a_while = click.option(
    "--for", "expires", metavar="TIME", callback=by(read_duration), help="When it ends: 10m."
)
with_id = click.option(
    "--id", "client_id", metavar="NUMBER", type=COUNT, help="So that it can be repeated."
)
LOOKS: Fields = {"help_option_names": [], "terminal_width": 80, "token_normalize_func": str.lower}
prompt = Commands(help="Amounts come before prices.", context_settings=LOOKS)


@prompt.command()
@click.argument("amount", callback=by(read_number))
@click.argument("price", metavar="PRICE|market", shell_complete=MARKET_ORDER.shell_complete)
@click.argument("kind", type=TYPE, required=False, shell_complete=offer_more)
@in_market
@for_a_while
@with_id
async def buy(
    session: Session,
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
prompt.add_command(buy, "sell")


@prompt.command()
@click.argument("orders", metavar="ID...|all", nargs=-1, required=True, shell_complete=offer_orders)
@in_market
async def cancel(session: Session, orders: tuple[str, ...], market: str | None) -> Answer:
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


@prompt.command()
@click.argument("order_id", metavar="ID", callback=by(find_order), shell_complete=offer_orders)
@click.option("--price", metavar="PRICE", callback=by(read_number))
@click.option("--quantity", metavar="AMOUNT", callback=by(read_number), help="The new remainder.")
@click.option("--reduce", "reduce_by", metavar="AMOUNT", callback=by(read_number), help="Less by.")
@for_a_while
@with_id
async def replace(
    session: Session, order_id: gb.OrderId, client_id: int | None, **changes: Any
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


async def submit(session: Session, command: gb.Command, client_id: int | None) -> Answer:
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


@prompt.command()
@click.argument("market", required=False, callback=by(find_market), shell_complete=offer_markets)
async def market(session: Session, market: str | None) -> Answer:
    """Trade in this market from now on; without one, say which it is."""
    session.market = market or session.market
    return Answer([Line(f"trading in {session.market}")], {"market": session.market})


@prompt.command()
async def markets(session: Session) -> Answer:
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


@prompt.command()
@click.argument("market", required=False, callback=by(find_market), shell_complete=offer_markets)
async def terms(session: Session, market: str | None) -> Answer:
    """A market's hours and funds, and whether it is open."""
    return answer_terms(session.peer, market or session.market)


@prompt.command()
@click.argument("who", metavar="[KEY|all]", required=False, shell_complete=offer_keys)
@in_market
async def funds(session: Session, who: str | None, market: str | None) -> Answer:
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


@prompt.command()
@click.argument("depth", type=COUNT, default=10, shell_complete=offer_more)
@in_market
async def book(session: Session, depth: int, market: str | None) -> Answer:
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


@prompt.command()
@click.argument("which", type=click.Choice(["all"]), required=False, shell_complete=offer_more)
@click.argument("count", type=COUNT, default=100, shell_complete=offer_more)
@in_market
async def orders(session: Session, which: str | None, count: int, market: str | None) -> Answer:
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


@prompt.command()
@click.argument("order_id", metavar="ID", callback=by(find_order), shell_complete=offer_orders)
async def order(session: Session, order_id: gb.OrderId) -> Answer:
    """One order, own or not, with its whole id."""
    if session.peer.order(order_id) is None:
        raise gb.UsageError(f"this peer holds no order {session.names.order(order_id)} (yet)")
    line, fields = session.names.tell_order(order_id)
    return Answer([line, Line(f"id: {order_id}", "dim")], {"order": fields})


@prompt.command()
@click.argument("count", type=COUNT, default=10, shell_complete=offer_more)
@in_market
async def trades(session: Session, count: int, market: str | None) -> Answer:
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


by_key = by(lambda session, text: find_key(session.peer, text))
by_zoned_time = by(lambda session, text: parse_time(text))
by_time = by(lambda session, text: read_time(text))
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


@prompt.command()
@click.argument("which", type=click.Choice(["final"]), required=False, shell_complete=offer_more)
@in_market
@of_member
async def position(
    session: Session, which: str | None, market: str | None, author: gb.PeerId | None
) -> Answer:
    """Your position and cash, in all markets or in one.

    The position is bought minus sold, and the cash is received minus paid. Tentative trades count,
    unless you write `position final`. `member bob` shows bob's.
    """
    return answer_position(session.peer, market, author, final=which == "final")


@prompt.command()
@ledger_page
async def fills(session: Session, count: int, market: str | None, **filters: Any) -> Answer:
    """Your final fills from the ledger, oldest first.

    COUNT is the number of trades, 20 by default. A trade with yourself is two fills. Pages and
    filters work as in `ledger`; `member bob` shows bob's fills.

    \b
    fills from 500
    fills 100 in BTC-USD after 2026-01-31
    """
    return await answer_fills(session.peer, market or session.market, count, **filters)


@prompt.command()
@ledger_page
async def ledger(session: Session, count: int, market: str | None, **filters: Any) -> Answer:
    """Final trades from the ledger, oldest first.

    COUNT is 20 unless said. Each market numbers its trades from 0. What this peer lacks is fetched
    from others. `gossipbook trades STORE` exports the ledger as CSV.

    \b
    ledger from 500
    ledger 100 member bob after 2026-01-31
    """
    return await tell_ledger(session.peer, market or session.market, count, **filters)


@prompt.command()
async def news(session: Session) -> Answer:
    """The news since the last `news`, for pipes.

    At a terminal the same lines appear by themselves.
    """
    return session.news.take()


@prompt.command()
async def peers(session: Session) -> Answer:
    """The links of this peer.

    phi tells how suspicious a link's silence is: at 3 the link is given up. `ahead` counts entries
    that the other peer has and this one lacks, `behind` those that the other may lack. "via
    ann" is a tunnel to a witness, which ann relays.
    """
    rows, fields = [], []
    heads = "peer", "address", "link", ">for", ">phi", ">round trip", ">clock", ">ahead", ">behind"
    for link in session.peer.links():
        back, offset = link.round_trip_s, link.clock_offset_s
        trip = None if back is None else f"{back * 1000:.1f} ms"
        clock = None if offset is None else f"{offset * 1000:+.0f} ms"
        origin, age = "dialled" if link.dialled else "came in", duration(link.since_s)
        if link.via is not None:
            origin = f"via {session.names.peer(link.via)}"
        what = (session.names.peer(link.peer_id), link.address, origin, age, f"{link.phi:.1f}")
        rows.append((*what, trip, clock, link.entries_ahead, link.entries_behind))
        fields.append(link_fields(session.peer, link))
    none = [Line("no links; `join HOST:PORT` dials a peer")]
    return Answer(table(heads, rows) if rows else none, {"peers": fields})


def duration(seconds: float) -> str:
    """In the largest unit that fits twice: 42 s, 3 min, 5 h, 2 d."""
    for unit, size_s in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= 2 * size_s:
            return f"{seconds // size_s:.0f} {unit}"
    return f"{seconds:.0f} s"


@prompt.command()
async def members(session: Session) -> Answer:
    """Members, witnesses, and changes that wait for approvals."""
    return tell_members(session.peer)


a_key = click.argument("key", callback=by_key, shell_complete=offer_keys)
force = click.option("--force", is_flag=True, help="Even if too few witnesses would be linked.")


@prompt.command()
@a_key
@click.option(
    "--witness", "witness", flag_value=True, default=None, help="It decides what is final, too."
)
@click.option(
    "--no-witness",
    "witness",
    flag_value=False,
    default=None,
    help="It writes, and decides nothing.",
)
@force
async def admit(session: Session, key: gb.PeerId, witness: bool | None, force: bool) -> Answer:
    """Approve that a key becomes a member.

    KEY is a name, or the 64 digits that `gossipbook keygen` printed. It may write once enough
    witnesses have typed the same. Unless you say, it becomes a witness if all members are.
    """
    return await approve(session.peer, gb.Admit(key, witness), force=force)


@prompt.command()
@a_key
@force
async def remove(session: Session, key: gb.PeerId, force: bool) -> Answer:
    """Approve that a key is ended for good.

    Once enough witnesses have typed the same, its open orders are cancelled, and it never writes
    again.
    """
    return await approve(session.peer, gb.Remove(key), force=force)


@prompt.command("replace-key")
@click.argument("old", callback=by_key, shell_complete=offer_keys)
@click.argument("new", callback=by_key, shell_complete=offer_keys)
@force
async def replace_key(session: Session, old: gb.PeerId, new: gb.PeerId, force: bool) -> Answer:
    """Approve that a member goes on with a new key.

    For a key whose store was lost, or whose log has forked. The old one is ended as by `remove`,
    and the new one inherits its funds. `name NEW carol` then passes the name on.
    """
    return await approve(session.peer, gb.Replace(old, new), force=force)


@prompt.command("list")
@click.argument("symbol")
@click.option("--tick", metavar="SIZE", help="All prices are multiples of it.")
@click.option("--lot", metavar="SIZE", help="All amounts are multiples of it.")
@click.option("--self-trade", "policy", metavar="POLICY", help="allow, or cancel-...")
@click.option("--quantity", metavar="AMOUNT", callback=by(read_number), help="Funds to sell.")
@click.option("--cash", metavar="AMOUNT", callback=by(read_number), help="Funds to spend.")
@click.option(
    "--member", metavar="KEY", callback=by_key, shell_complete=offer_keys, help="Whose funds."
)
@click.option("--opens", metavar="TIME", callback=by_zoned_time, help="2030-01-31T09:00+01:00")
@click.option(
    "--closes", metavar="TIME", callback=by_zoned_time, help="Resting orders expire then."
)
@click.option("--clear", metavar="TERMS", help="Drop any of funds,opens,closes.")
@click.option("--pending", metavar="ID", help="A listing that `members` shows.")
async def list_a_market(session: Session, symbol: str, **options: Any) -> Answer:
    """Approve that a market is traded, or has other terms.

    Once enough witnesses have typed the same, it takes effect, and no peer has to stop. An existing
    market keeps whatever you leave out. Funds are totals, not additions.

    \b
    list BTC-USD tick 0.01          finer units
    list R1 quantity 5 cash 500     funds of each member that has none by name
    list R1 member bob cash 800     bob's funds; his quantity stays
    list R1 closes 2030-01-31T09:45Z
    list R1 clear funds             no limit any more
    """
    listing = read_listing(session.peer, symbol, ListOptions(**options))
    return await approve_listing(session.peer, listing)


a_market = click.argument("market", callback=by(find_market), shell_complete=offer_markets)


@prompt.command()
@a_market
async def halt(session: Session, market: str) -> Answer:
    """Approve that a market is halted.

    Once enough witnesses have typed the same, its resting orders expire and new ones are rejected.
    The halt replaces its hours.
    """
    return await approve_listing(session.peer, gb.ListMarket(gb.Market(market, closes=gb.HALTED)))


@prompt.command()
@a_market
async def reopen(session: Session, market: str) -> Answer:
    """Approve that a halted or closed market opens, without hours.

    `list SYMBOL closes TIME` reopens it until that time instead.
    """
    if state_of(session.peer, session.peer.genesis.market(market)) == "open":
        raise gb.UsageError(f"{market} is open; `list {market} closes TIME` changes its hours")
    listing = gb.ListMarket(gb.Market(market), clear=("opens", "closes"))
    return await approve_listing(session.peer, listing)


@prompt.command()
async def upgrade(session: Session) -> Answer:
    """Approve that the upgrade from 0.3 is activated now.

    It starts the ledger, and lets `list` take effect. Peers that still run 0.3 then receive no more
    seals until they are upgraded. `status` shows who they are, without approving anything.
    """
    return await approve_upgrade(session.peer)


@prompt.command()
@click.argument("file")
async def network(session: Session, file: str) -> Answer:
    """Write a network file for a newcomer.

    It also names the markets that were listed since the original file, which works just as well.
    """
    genesis = session.peer.genesis
    genesis.save(file)
    lines, fields = [Line(f"wrote {file}")], {"file": file, "network_id": genesis.network_id.hex()}
    if genesis.continues is not None:
        fields["checkpoint"] = first = Vouched.first(genesis).name(genesis.network_id)
        lines.append(Line(f"its first checkpoint is {first}"))
    return Answer(lines, fields)


@prompt.command()
@a_key
@click.argument("name", metavar="NAME")
async def name(session: Session, key: gb.PeerId, name: str) -> Answer:
    """Call a member by a name, at this peer only.

    For members who were admitted later: the network file names only the first ones. The names are
    kept beside the store.
    """
    give_name(session.peer, session.store, key, name)
    return Answer([Line(f"{key.hex()} is {name}")], {"peer_id": key.hex(), "name": name})


@prompt.command()
@click.argument("addresses", metavar="HOST:PORT...", nargs=-1, required=True)
async def join(session: Session, addresses: tuple[str, ...]) -> Answer:
    """Dial these peers, now and whenever the link is lost.

    --join does the same at the start. `peers` shows whether they are linked.
    """
    for address in addresses:
        session.peer.join(address)
    text = f"dialling {', '.join(addresses)}; `peers` shows who is linked"
    return Answer([Line(text)], {"addresses": addresses})


@prompt.command()
async def status(session: Session) -> Answer:
    """This peer in numbers."""
    return tell_status(session.peer, session.store, open_orders=len(session.open_orders()))


@prompt.command()
async def health(session: Session) -> Answer:
    """Fail if this peer is not well, and say why.

    It is well if it can sign, has caught up, and trades become final. Otherwise it usually waits
    for others: a restart does not help. Peers that must upgrade, and gaps in the ledger, are
    printed as warnings.
    """
    warned = warnings(session.peer)
    if found := problems(session.peer):
        raise gb.UsageError("; ".join([*found.values(), *warned.values()]))
    lines = [Line("well", "good"), *[Line(f"warning: {text}") for text in warned.values()]]
    return Answer(lines, {"healthy": True, **({"warnings": warned} if warned else {})})


@prompt.command()
async def whoami(session: Session) -> Answer:
    """Own id, address and network."""
    peer = session.peer
    fields = peer_fields(peer)
    heads = ("peer", "", "address", "network", "")
    told = fields | {"address": peer.address or "none: this peer only dials others"}
    pairs = zip(heads, told.values(), strict=True)
    return Answer([Line(f"{head:<7}  {value}") for head, value in pairs if value], fields)


@prompt.command()
@click.argument("what", type=AWAITED)
@click.argument("value", required=False, shell_complete=offer_awaited)
@click.option("--within", metavar="SECONDS", default="30", callback=by(read_number))
async def wait(session: Session, what: str, value: str | None, within: str) -> Answer:
    """Wait until something is true, for pipes.

    Fails after 30 seconds, or as many as `within` says.

    \b
    wait seconds 1.5       so much time has passed
    wait peers 2           at least so many peers are linked
    wait entries 10        at least so many entries are here
    wait trades 3          at least so many trades, in the current market
    wait closed 4          own order #4 is filled, cancelled or rejected
    wait caught-up         the books show what the others held when we were linked
    wait equal             all linked peers have what we have, and vice versa: for
                           tests, as it never comes while others go on trading
    """
    if what in STATES and value:
        raise gb.UsageError(f"{value[:40]!r} means nothing after `wait {what}`")
    if what == "seconds":
        seconds = float(read_number(session, value or ""))
        await trio.sleep(seconds)
        text = f"waited {seconds:g} s"
        return Answer([Line(text, "dim")], {"what": text, "waited_s": seconds})
    awaited = find_order(session, value or "") if what == "closed" else value or ""
    started_s = trio.current_time()
    with trio.move_on_after(float(within)):
        while not (seen := check(session, what, awaited))[0]:
            await trio.sleep(POLL_S)
        waited_s = round(trio.current_time() - started_s, 3)
        return Answer([Line(seen[1], "dim")], {"what": seen[1], "waited_s": waited_s})
    raise gb.UsageError(f"not within {within} s: {seen[1]}; wait longer with `within SECONDS`")


def check(session: Session, what: str, value: Any) -> tuple[bool, str]:
    """Whether a `wait` is over, and the present state in words, as far as links have told it."""
    peer = session.peer
    if what == "closed":
        line, fields = session.names.tell_order(value)
        return fields["state"] not in ("open", "waiting"), line.text
    if what == "caught-up":
        return peer.caught_up, why_behind(peer) or "caught up"
    if what == "equal":
        links = peer.links()
        same = sum(link.entries_ahead == link.entries_behind == 0 for link in links)
        text = f"{same} of {len(links)} linked peers have the same entries as we"
        text += "" if peer.caught_up else ", and this peer has not caught up yet"
        return peer.caught_up and 0 < len(links) == same, text if links else "no peer is linked"
    count, now = COUNT.convert(value, None, None), peer.entry_count
    if what != "entries":
        now = len(peer.peers()) if what == "peers" else session.trade_count(session.market)
    return now >= count, f"{now:,} of {count:,} {what}"


def offer_commands(context: click.Context, param: object, typed: str) -> Offer:
    return prompt.shell_complete(context.find_root(), typed)


@prompt.command("help")
@click.argument("command", required=False, shell_complete=offer_commands)
async def explain(session: Session, command: str | None) -> Answer:
    """All commands, or one of them in full."""
    root = click.Context(prompt, **LOOKS)
    about = {name: click.Context(made, root, name) for name, made in prompt.commands.items()}
    explained = root
    if command is not None:
        name = prompt.resolve_command(root, [command])[0] or ""
        explained = about[ALIASES.get(name, name)]
        about = {explained.info_name or "": explained}
    fields = {
        name: {"usage": bare(of.get_usage())[7:], "summary": of.command.get_short_help_str(80)}
        for name, of in about.items()
    }
    lines = [Line(line) for line in bare(explained.get_help()).splitlines()]
    return Answer(lines, {"commands": fields})


@prompt.command("quit")
async def leave(session: Session) -> Answer:
    """Say goodbye to the other peers and leave, as Ctrl-D does."""
    raise click.exceptions.Exit
