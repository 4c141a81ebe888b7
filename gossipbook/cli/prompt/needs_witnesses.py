"""The prompt in a network without witnesses: what it refuses, and how its help differs."""

from copy import copy

import click

import gossipbook as gb
from gossipbook.cli.common.network_options import DEFAULT_NAME, as_options
from gossipbook.peer import inspection
from gossipbook.peer.core.needs_witnesses import GET_A_HOST, REFUSALS, no_finality
from gossipbook.peer.final.invitation import address_for_guests
from gossipbook.transport.address import is_loopback, parse

REFUSED_COMMANDS = {
    "ledger": "no trade is final; `trades` lists the tentative ones, and `fills` your own",
    "final-fills": "no trade is final; `fills` lists your tentative fills, and `news` the changes",
    "bill": "no trade is final; `position` sums the tentative ones",
    **dict.fromkeys(
        ("invite", "revoke", "admit", "remove", "replace-key", "demote"),
        f"nobody can approve a change of members; {GET_A_HOST}",
    ),
    **dict.fromkeys(("list", "halt", "reopen"), f"its markets are fixed; {GET_A_HOST}"),
    "withdraw": f"no approval is pending; {GET_A_HOST}",
    "rejoin": REFUSALS["rejoin"],
}
"""By command: what the lack of witnesses means for it, and the remedy."""

REFUSED_FILTERS = (
    "there is no ledger to search; write `fills COUNT`, or filter an export: `gossipbook trades "
    "STORE --tentative` takes --member, --after and --before"
)
REFUSED_EXPORT = (
    "no trade is final and there is no ledger; add --tentative to export the trades as they "
    "stand, which a late order may change"
)

HELP = {
    "trades": """List the latest trades, newest last.

        COUNT is 10 by default. The time is the taker's signed timestamp. Every trade is tentative:
        it may be busted (rolled back), for example if an earlier order arrives late.
        """,
    "fills": """List your latest fills, which are tentative, newest last.

        COUNT is the number of trades, 20 by default. A trade with yourself is two fills.
        To export them as CSV, see the help of `gossipbook trades`.
        """,
    "position": """Show your position and cash, in all markets or in one.

        The position is bought minus sold, and the cash is received minus paid. Both are tentative,
        like the trades. `member bob` shows bob's.
        """,
    "members": "List the members, if the network has a list of them.",
    "name": """Name a key at this peer.

        The name is saved in STORE.names. Other peers do not see it.
        """,
    "health": """Fail, with the reason, if this peer is unhealthy.

        A peer is healthy if it can sign and has caught up. An unhealthy peer is usually waiting for
        other peers, so a restart does not help.
        """,
}
"""The help of the commands that work differently."""

REFUSED_PARAMETERS = {
    "fills": ("start", "author", "after", "before"),
    "position": ("which",),
    "name": ("request",),
}
"""What their help leaves out."""


def refusal_of(peer: gb.Peer, command: str) -> gb.UsageError | None:
    """Return the error of a command that never works in this peer's network, or else None."""
    if peer.genesis.witnesses or command not in REFUSED_COMMANDS:
        return None
    if peer.genesis.members is None and command in ("invite", "revoke"):
        return gb.UsageError(
            f"this network is open to every key, so it needs no invitation; {_how_to_join(peer)}"
        )
    return no_finality(peer.genesis, REFUSED_COMMANDS[command])


def as_without_witnesses(command: click.Command) -> click.Command:
    """Return a copy of a command whose help shows only what works without witnesses."""
    name, shown = command.name or "", copy(command)
    shown.help = HELP.get(name, command.help)
    if refused := REFUSED_PARAMETERS.get(name):
        shown.params = [parameter for parameter in command.params if parameter.name not in refused]
        shown.options_metavar = None  # it would show if no argument is left
    return shown


def _how_to_join(peer: gb.Peer) -> str:
    """Give the command with which a newcomer joins an open network through this peer."""
    options, notes = as_options(peer.genesis), []
    if options is None:
        options = "--network FILE"
        notes.append("`network FILE` writes that file")
    try:
        address = address_for_guests(parse(peer.reachability.address))
    except gb.UsageError:
        options += " --join HOST:PORT"
        notes.append("HOST:PORT is the address of a peer that runs with --listen")
    else:
        options += f" --join {address}"
        if is_loopback(address.host):
            notes.append("only this machine can dial that address")
    if inspection.is_discovering(peer) and peer.genesis.name != DEFAULT_NAME:
        options += " --lan"  # which refuses the default name
    return "; ".join([f"a newcomer runs `gossipbook peer NAME {options}`", *notes])
