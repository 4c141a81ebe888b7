"""`gossipbook join`: joins a market by an invitation, or returns to it."""

from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import click
import trio

from gossipbook.cli.commands.member import chosen_autopilot, no_autopilot_option, run_member
from gossipbook.cli.commands.peer_options import PeerOptions, name_option, peer_options
from gossipbook.cli.common.start_failure import report_start_failure
from gossipbook.peer.final.invitation import Invitation
from gossipbook.peer.folder import joining
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.saved_address import Default
from gossipbook.util.printing import print_to_stderr

NO_DISCOVERY = (
    "--lan needs zeroconf, so this peer joins without discovery; to get it, run this in a checkout "
    "of gossipbook: pip install '.[lan]'"
)


@click.command()
@click.argument("text", metavar="INVITATION")
@name_option
@click.option("--no-listen", is_flag=True, help="Accept no connections: only dial other peers.")
@no_autopilot_option
@peer_options
def join(text: str, name: str, no_listen: bool, no_autopilot: bool, **others: Any) -> None:
    """Join a market with an INVITATION from `gossipbook start` or `invite`.

    Creates your key, the network file and the store in the folder NAME, and opens the prompt once
    you are admitted and have caught up. Repeat the command to return; the invitation need not be
    valid any more. Without --listen, the peer listens at the address that leads to the inviter.
    A member who has become the sole witness resumes as with `start`.
    """
    if others["lan"] and find_spec("zeroconf") is None:  # the inviter has chosen the option
        print_to_stderr(NO_DISCOVERY)
        others["lan"] = False
    options = PeerOptions(**others)
    autopilot = chosen_autopilot(options, no_autopilot=no_autopilot)
    if no_listen and options.listen is not None:
        raise click.UsageError("--no-listen contradicts --listen; give only one of them")
    with report_start_failure():
        invitation = Invitation.parse(text)
        options.check_addresses()
        folder = MemberFolder.find(Path(name))
        enter = partial(joining.join, alone=options.alone, report=print_to_stderr)
        member = trio.run(enter, invitation, folder, name)
        transport = member.transport(
            False if no_listen else options.listen, options.advertise, default=Default.ROUTE
        )
    run_member(member, transport, options, joins=True, autopilot=autopilot)
