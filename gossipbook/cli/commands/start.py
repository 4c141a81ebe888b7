"""`gossipbook start`: founds a market, or resumes it, and prints the command to join it."""

import os
import sys
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.cli.commands.peer import run_with_options
from gossipbook.cli.commands.peer_options import PeerOptions, name_option, peer_options
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.common.start_failure import report_start_failure
from gossipbook.cli.prompt.commands.invitations import describe_invitation
from gossipbook.folder.founding import (
    DEFAULT_MARKET,
    LOT_SIZE,
    MAX_OPEN_ORDERS,
    TICK_SIZE,
    Founder,
    found,
)
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.saved_address import choose_address
from gossipbook.peer import inspection

GUESTS = 30
LIFETIME = timedelta(hours=1)

SOLE_WITNESS = (
    "witness  you alone: everybody trusts you, and trades become final only while this peer runs",
    "         `admit NAME witness` adds a member as a witness; of four, one may be offline",
)


@click.command()
@name_option
@click.option(
    "--market", metavar="SYMBOL", help=f"What is traded. Default: {DEFAULT_MARKET.symbol}."
)
@click.option(
    "--funds",
    nargs=2,
    metavar="QUANTITY CASH",
    help="What each member may sell and spend. Default: no limit.",
)
@peer_options
def start(name: str, market: str | None, funds: tuple[str, str] | None, **others: Any) -> None:
    """Start a market, and print the command with which others join it.

    Creates your key, the network file and the store in the folder NAME, and opens the prompt. You
    are the only witness. Repeat the command to resume. Without --listen, the peer listens where it
    last did; at first at all IPv4 addresses, on port 7000 or the next free one.
    """
    options = PeerOptions(**others)
    with report_start_failure():
        replace(options, listen=options.listen or ":0").check_addresses()
        folder = MemberFolder.find(Path(name))
        genesis = trio.run(found, folder, make_market(market or DEFAULT_MARKET.symbol, funds), name)
        require_same_terms(folder, genesis.markets[0], market, funds)
        founder = Founder.examine(folder, alone=options.alone, rejoin=options.rejoin)
        listen, advertise = choose_address(
            folder, listen=options.listen, advertise=options.advertise
        )
    run_with_options(
        replace(options, listen=listen, advertise=advertise, alone=founder.alone),
        network_file=str(folder.network),
        key=str(folder.key),
        store=str(folder.store),
        greet=partial(greet, founder=founder, is_service=options.serve),
        open_peer=founder.open_peer,
    )


def make_market(symbol: str, funds: tuple[str, str] | None) -> gb.Market:
    default_funds = None if funds is None else gb.Funds(quantity=funds[0], cash=funds[1])
    return gb.Market(
        symbol, TICK_SIZE, LOT_SIZE, funds=default_funds, max_open_orders=MAX_OPEN_ORDERS
    )


def require_same_terms(
    folder: MemberFolder, first: gb.Market, symbol: str | None, funds: tuple[str, str] | None
) -> None:
    """Raise UsageError unless the folder's first market began with the terms that are given."""
    is_same = symbol in (None, first.symbol)
    if not is_same or (funds is not None and make_market(first.symbol, funds).funds != first.funds):
        raise gb.UsageError(
            f"{folder.path} holds the market {first.symbol}, which began with other terms. Omit "
            "--market and --funds to resume it, and use `list` at its prompt to change it; or "
            "start a new market in another directory"
        )


async def greet(peer: gb.Peer, *, founder: Founder, is_service: bool) -> Answer:
    """Explain why the peer cannot sign yet; or else the founder's role, with an invitation."""
    if founder.advice:
        return Answer([*map(Line, founder.advice)], {})
    witnesses = peer.membership.witnesses
    lines = [Line(text) for text in SOLE_WITNESS if witnesses == (peer.peer_id,)]
    if peer.peer_id not in witnesses:
        return Answer(lines, {})
    has_guests = peer.membership.members != (peer.peer_id,)
    if is_stdout_journal() or (is_service and has_guests):  # nobody awaits it, and stdout is kept
        return Answer([*lines, Line(f"invite   gossipbook ask {founder.folder.store} invite")], {})
    invited = describe_invitation(*inspection.invite(peer, LIFETIME, uses=GUESTS))
    return Answer([*lines, *invited.lines], {"command": "invite", **invited.fields})


def is_stdout_journal() -> bool:
    """Return whether systemd has connected stdout to its log."""
    with suppress(OSError, AttributeError):
        status = os.fstat(sys.stdout.fileno())
        return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"
    return False
