"""`gossipbook join`: joins a market by an invitation, or returns to it."""

from dataclasses import replace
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
from gossipbook.folder.joining import IF_MOVED, catch_up, present_invitation
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.route_transport import RouteTransport
from gossipbook.peer.invitation import Invitation

CATCH_UP_S = 60.0


@click.command()
@click.argument("text", metavar="INVITATION")
@name_option
@click.option("--no-listen", is_flag=True, help="Accept no connections: only dial other peers.")
@peer_options
def join(text: str, name: str, no_listen: bool, **others: Any) -> None:
    """Join a market with an INVITATION from `gossipbook start` or `invite`.

    Creates your key, the network file and the store in the folder NAME, and opens the prompt once
    you are admitted and have caught up. Repeat the command to return; the invitation need not be
    valid any more. Without --listen, the peer listens at the address that leads to the inviter.
    """
    options = PeerOptions(**others)
    if options.alone:
        raise click.UsageError("--alone is for the first peer of a network; omit it")
    if no_listen and options.listen is not None:
        raise click.UsageError("--no-listen contradicts --listen; give only one of them")
    is_default = options.listen is None and not no_listen
    with report_start_failure():
        invitation = Invitation.parse(text)
        options.check_addresses()
        folder = MemberFolder.find(Path(name))
        saved = trio.run(
            present_invitation, invitation, folder, name, partial(click.echo, err=True)
        )
    options = replace(
        options,
        join=(str(invitation.address), *options.join),
        rejoin=True,  # the network has run before, so an empty store is never a first start
        checkpoint=options.checkpoint or saved,
    )
    run_with_options(
        options,
        network_file=str(folder.network),
        key=str(folder.key),
        store=str(folder.store),
        greet=partial(greet, folder=folder),
        transport=RouteTransport(folder, invitation.address) if is_default else None,
    )


async def greet(peer: gb.Peer, *, folder: MemberFolder) -> Answer:
    """Wait a limited time until the peer can trade, and explain if it cannot."""
    if await catch_up(peer, folder, limit_s=CATCH_UP_S):
        return Answer([], {})
    cause = "it is still catching up" if peer.peers() else "no other peer answers"
    line = Line(f"this peer is not up to date: {cause}; it keeps trying")
    return Answer([line] if peer.peers() else [line, Line(IF_MOVED)], {})
