"""The prompt's `wait`, with which scripts block until a condition holds."""

from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.prompt.arguments import (
    COUNT,
    Command,
    Offer,
    converter,
    find_order,
    in_market,
    offer_optional,
    offer_orders,
    read_number,
)
from gossipbook.cli.prompt.state import SessionState
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.services.health import why_behind
from gossipbook.services.recent_trades import read_recent

STATES = ("caught-up", "equal")
AWAITED = click.Choice(["seconds", "peers", "entries", "trades", "closed", *STATES])


def offer_awaited(context: click.Context, param: click.Parameter, typed: str) -> Offer:
    if context.params["what"] == "closed":
        return offer_orders(context, param, typed)
    return offer_optional(context, param, typed) if context.params["what"] in STATES else []


@click.command(cls=Command)
@click.argument("what", type=AWAITED)
@click.argument("value", required=False, shell_complete=offer_awaited)
@click.option("--within", metavar="SECONDS", default="30", callback=converter(read_number))
@in_market
async def wait(
    session: SessionState, what: str, value: str | None, within: str, market: str | None
) -> Answer:
    """Wait until a condition holds; useful in scripts.

    Fails after 30 seconds, or after the time given with `within`. At a sole witness, that time
    starts anew after its recovery wait.

    \b
    wait seconds 1.5       this much time has passed
    wait peers 2           at least this many peers are linked
    wait entries 10        this peer has applied at least this many entries
    wait trades 3          the market has at least this many trades
    wait closed 4          own order #4 is filled, cancelled or rejected
    wait caught-up         this peer has applied what the others had on linking
    wait equal             all linked peers have the same entries; for tests,
                           as it may never hold while others are trading
    """
    if what in STATES and value:
        raise gb.UsageError(f"unexpected {value[:40]!r} after `wait {what}`")
    if what == "trades":
        market = market or session.market
    elif market is not None:
        raise gb.UsageError(f"`wait {what}` concerns no market; write `in` only in `wait trades`")
    if what == "seconds":
        seconds = float(read_number(session, value or ""))
        await trio.sleep(seconds)
        text = f"waited {seconds:g} s"
        return Answer([Line(text, "dim")], {"what": text, "waited_s": seconds})
    awaited = find_order(session, value or "") if what == "closed" else value or ""
    count_trades = None if market is None else await trade_counter(session, market, value or "")
    started_s = trio.current_time()
    has_held = await wait_at_most(
        session.peer, float(within), lambda: check(session, what, awaited, count_trades)[0]
    )
    holds, state = check(session, what, awaited, count_trades)
    if not (has_held or holds):  # with `within 0`, this is the only check
        raise gb.UsageError(
            f"timed out after {within} s: {state}; wait longer with `within SECONDS`"
        )
    waited_s = round(trio.current_time() - started_s, 3)
    return Answer([Line(state, "dim")], {"what": state, "waited_s": waited_s})


async def wait_at_most(peer: gb.Peer, limit_s: float, condition: Callable[[], bool]) -> bool:
    """Return whether the condition holds in time. The time starts anew after a recovery wait."""
    until = partial(inspection.wait_until, peer, is_call=True)
    with trio.move_on_after(limit_s) as timeout:
        await until(lambda: condition() or final_inspection.recovery_wait(peer))
        if final_inspection.recovery_wait(peer):
            timeout.deadline = inf
            await until(lambda: condition() or not final_inspection.recovery_wait(peer))
            timeout.deadline = trio.current_time() + limit_s
            await until(condition)
    return not timeout.cancelled_caught


async def trade_counter(session: SessionState, symbol: str, value: Any) -> Callable[[], int]:
    """Return a function that counts a market's trades, at least up to the awaited number.

    A family has one count for all its markets. So the trades of one of them are read, and the final
    ones are remembered, since the peer may prune them.
    """
    peer, count = session.peer, COUNT.convert(value, None, None)
    if peer.genesis.lists(symbol):
        return partial(session.trade_count, symbol)
    earlier, _ = await read_recent(peer, symbol, count)
    final = {trade.id for trade in earlier if trade.final}

    def count_trades() -> int:
        retained = peer.trades(symbol, count)
        final.update(trade.id for trade in retained if trade.final)
        return len(final.union(trade.id for trade in retained))

    return count_trades


def check(
    session: SessionState, what: str, value: Any, count_trades: Callable[[], int] | None
) -> tuple[bool, str]:
    """Return whether the condition of a `wait` holds, and a description of the current state."""
    peer = session.peer
    if what == "closed":
        line, fields = session.names.describe_order(value)
        return fields["state"] not in ("open", "waiting"), line.text
    if what == "caught-up":
        return peer.caught_up, why_behind(peer) or "caught up"
    if what == "equal":
        links = peer.links()
        same = sum(link.entries_ahead == link.entries_behind == 0 for link in links)
        text = f"{same} of {len(links)} linked peers have the same entries"
        text += "" if peer.caught_up else ", and this peer has not caught up yet"
        is_equal = peer.caught_up and 0 < len(links) == same
        if is_equal and inspection.has_pending_work(peer):  # the next command must see them
            return False, f"{text}, and this peer is still replaying them"
        return is_equal, text if links else "no peer is linked"
    count = COUNT.convert(value, None, None)
    if count_trades is not None:
        now = count_trades()
    else:
        now = peer.entry_count if what == "entries" else len(peer.peers())
    return now >= count, f"{now:,} of {count:,} {what}"
