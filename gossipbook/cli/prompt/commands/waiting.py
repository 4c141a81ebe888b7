"""The prompt's `wait`, with which scripts block until a condition holds."""

from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.prompt.arguments import (
    COUNT,
    Command,
    Offer,
    by,
    find_order,
    offer_more,
    offer_orders,
    read_number,
)
from gossipbook.cli.prompt.state import SessionState
from gossipbook.services.health import why_behind

POLL_S = 0.02
STATES = ("caught-up", "equal")
AWAITED = click.Choice(["seconds", "peers", "entries", "trades", "closed", *STATES])


def offer_awaited(context: click.Context, param: click.Parameter, typed: str) -> Offer:
    if context.params["what"] == "closed":
        return offer_orders(context, param, typed)
    return offer_more(context, param, typed) if context.params["what"] in STATES else []


@click.command(cls=Command)
@click.argument("what", type=AWAITED)
@click.argument("value", required=False, shell_complete=offer_awaited)
@click.option("--within", metavar="SECONDS", default="30", callback=by(read_number))
async def wait(session: SessionState, what: str, value: str | None, within: str) -> Answer:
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


def check(session: SessionState, what: str, value: Any) -> tuple[bool, str]:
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
