"""`gossipbook join`: joins a market by an invitation, or returns to it.

A guest runs no peer until it is admitted. It makes its key, and asks the inviter until the reply is
the network file. So a folder with a network file is a member's, which needs no valid invitation.
"""

import random
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.cli.commands.peer import run_with_options
from gossipbook.cli.commands.peer_options import PeerOptions, name_option, peer_options
from gossipbook.cli.common.output import Answer, Line, printable
from gossipbook.cli.common.start_failure import (
    PermanentFailure,
    TransientFailure,
    report_start_failure,
)
from gossipbook.errors import ConnectionLost, RemoteError, Unreachable
from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.peer.invitation import Invitation
from gossipbook.replica.checkpoint import parse_checkpoint
from gossipbook.transport.join_exchange import ask_inviter
from gossipbook.transport.join_frames import Refusal, Reply, Waiting, Welcome

ATTEMPTS = 6
"""How often in a row the inviter may hang up, as it does when many guests connect at once."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.5, 5.0
MAX_REASON_LENGTH = 1_000

RETURN_S = 5.0
"""How long a returning member waits for the inviter, and then for a link."""
CATCH_UP_S = 60.0
POLL_S = 0.05


@click.command()
@click.argument("text", metavar="INVITATION")
@name_option
@peer_options
def join(text: str, name: str, **others: Any) -> None:
    """Join a market with an INVITATION from `gossipbook start` or `invite`.

    Creates your key, the network file and the store in the folder NAME, and opens the prompt once
    you are admitted and have caught up. Repeat the command to return; the invitation need not be
    valid any more.
    """
    options, folder = PeerOptions(**others), MemberFolder(Path(name))
    if options.alone:
        raise click.UsageError("--alone is for the first peer of a network; omit it")
    with report_start_failure():
        invitation = Invitation.parse(text)
        options.check_addresses()
        is_new = not folder.key.exists()
        if is_new:
            folder.require_unused(
                f"move {folder.path} away, and ask a witness for `invite {name} lost-key`"
            )
            folder.create()
        guest = Guest(invitation, folder, name, is_new=is_new)
        trio.run(guest.come_back if folder.network.exists() else guest.get_admitted)
    saved = folder.checkpoint.read_text().strip() if folder.checkpoint.exists() else None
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
        greet=partial(catch_up, folder=folder),
    )


class Guest:
    """A guest's requests to its inviter. The replies go into the guest's folder."""

    def __init__(
        self, invitation: Invitation, folder: MemberFolder, name: str, *, is_new: bool
    ) -> None:
        self._invitation = invitation
        self._folder = folder
        self._name = name
        self._keypair = gb.Keypair.load_or_create(folder.key)
        self._is_key_unused = is_new  # whether no witness can have approved it

    async def get_admitted(self) -> None:
        """Ask until this key is a member, and save the network. Raises click's exceptions."""
        shown, pause_s = "", FIRST_PAUSE_S
        while isinstance(reply := await self._ask_patiently(), Waiting):
            self._is_key_unused = False
            if reply.reason != shown:
                shown = reply.reason
                click.echo(f"waiting: {printable(shown[:MAX_REASON_LENGTH])}", err=True)
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
        if isinstance(reply, Refusal):
            if self._is_key_unused:
                self._folder.discard()
            raise refused(reply)
        self._save_checkpoint(reply)
        received = self._folder.path / "received.network"
        write_atomically(received, reply.network_file)
        gb.Genesis.load(received)  # raises UsageError, as for a later release's format
        received.replace(self._folder.network)

    async def come_back(self) -> None:
        """Check that the invitation is to the folder's market, and get a checkpoint if the store is
        lost. A member goes on if the inviter does not answer: other peers may.
        """
        network_id = gb.Genesis.load(self._folder.network).network_id
        try:
            with trio.fail_after(RETURN_S):
                reply = await self._ask(network_id)
        except (Unreachable, ConnectionLost, trio.TooSlowError):
            return
        except RemoteError as error:
            click.echo(f"{self._invitation.address}: {error}", err=True)
            return
        if isinstance(reply, Refusal):
            raise refused(reply)
        if isinstance(reply, Welcome) and not self._folder.store.exists():
            self._save_checkpoint(reply)

    def _save_checkpoint(self, welcome: Welcome) -> None:
        if welcome.checkpoint:
            parse_checkpoint(welcome.checkpoint)  # raises UsageError
            write_atomically(self._folder.checkpoint, f"{welcome.checkpoint}\n")

    async def _ask_patiently(self) -> Reply:
        """Ask as a new guest, and again if the inviter hangs up. Raises click's exceptions."""
        attempt = 1
        while True:
            try:
                return await self._ask(b"")
            except Unreachable as error:
                raise TransientFailure(
                    f"{error}. Check that the inviter's peer runs, and that its firewall and "
                    "router let that port through; then repeat the command"
                ) from None
            except ConnectionLost as error:
                self._is_key_unused = False
                if attempt == ATTEMPTS:
                    raise TransientFailure(
                        f"{error}. It is busy, or takes no guests; check the address, and repeat "
                        "the command"
                    ) from None
            except RemoteError as error:
                raise PermanentFailure(
                    f"cannot join at {self._invitation.address}: {error}; check the invitation, or "
                    "ask for a new one"
                ) from None
            await trio.sleep(random.uniform(0, attempt))
            attempt += 1

    async def _ask(self, network_id: bytes) -> Reply:
        invitation = self._invitation
        return await ask_inviter(
            invitation.address,
            self._keypair,
            pin=invitation.pin,
            secret=invitation.secret,
            name=self._name,
            network_id=network_id,
        )


def refused(refusal: Refusal) -> PermanentFailure:
    return PermanentFailure(f"refused: {printable(refusal.reason[:MAX_REASON_LENGTH])}")


async def catch_up(peer: gb.Peer, *, folder: MemberFolder) -> Answer:
    """Wait until the peer can trade, but not for long if no other peer is online."""
    started_s = trio.current_time()
    while not (peer.caught_up and peer.can_submit):
        if trio.current_time() - started_s > (CATCH_UP_S if peer.peers() else RETURN_S):
            cause = "it is still catching up" if peer.peers() else "no other peer answers"
            return Answer([Line(f"this peer is not up to date: {cause}; it keeps trying")], {})
        await trio.sleep(POLL_S)
    folder.checkpoint.unlink(missing_ok=True)
    return Answer([], {})
