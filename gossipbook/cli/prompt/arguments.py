"""Parsing and tab completion of the arguments of prompt commands.

Click's options are written as words: `book 5 in BTC-USD` stands for `book 5 --in BTC-USD`.
"""

import re
from collections.abc import Callable, Sequence
from datetime import timedelta
from itertools import zip_longest
from typing import Any, TypeAlias

import click
from click.shell_completion import CompletionItem

import gossipbook as gb
from gossipbook.cli.common.settlement import read_time
from gossipbook.cli.common.terms import (
    parse_time,
)
from gossipbook.cli.prompt.listings import find_symbol
from gossipbook.cli.prompt.members import (
    find_key,
    known_keys,
)
from gossipbook.cli.prompt.state import SessionState

KEYWORDS = (
    *("in", "within", "price", "quantity", "reduce", "for", "id"),
    *("tick", "lot", "self-trade", "from", "member", "after", "before"),
)
LIST_KEYWORDS = ("cash", "opens", "closes", "clear", "pending")  # elsewhere, CASH is a symbol
FLAGS = ("witness", "no-witness", "force")
MOST_COMPLETED = 50  # own orders or members that are offered
UNITS = {
    "s": timedelta(seconds=1),
    "m": timedelta(minutes=1),
    "h": timedelta(hours=1),
    "d": timedelta(days=1),
}
COUNT = click.IntRange(1)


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


def by(find: Callable[[SessionState, str], object]) -> Callable[..., object]:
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


def find_market(session: SessionState, text: str) -> str:
    """The market with this symbol, in capitals or not."""
    symbol = find_symbol(session.symbols, text)
    session.peer.genesis.market_index(symbol)  # raises UnknownMarket, which lists them
    return symbol


def find_order(session: SessionState, text: str) -> gb.OrderId:
    """An own order by its number (3 or #3), or any order by its whole id."""
    if "/" in text:
        return gb.OrderId.parse(text)
    label = f"#{text.removeprefix('#')[:40]}"
    if order_id := session.names.own_order(label):
        return order_id
    raise gb.UsageError(f"there is no own order {label}; `orders all` lists those that are known")


def find_open_order(session: SessionState, text: str) -> gb.OrderId:
    """An order that is not known to be closed."""
    order_id = find_order(session, text)
    require_open(session, order_id)
    return order_id


def require_open(session: SessionState, order_id: gb.OrderId) -> None:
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


in_market = click.option(
    "--in", "market", metavar="SYMBOL", callback=by(find_market), shell_complete=offer_markets
)
by_key = by(lambda session, text: find_key(session.peer, text))
by_zoned_time = by(lambda session, text: parse_time(text))
by_time = by(lambda session, text: read_time(text))
a_key = click.argument("key", callback=by_key, shell_complete=offer_keys)
a_market = click.argument("market", callback=by(find_market), shell_complete=offer_markets)
