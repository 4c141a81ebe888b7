"""Joining: creates a guest's folder by an invitation, or checks the invitation of a member.

A guest runs no peer until it is admitted. It makes its key, and asks the inviter until the reply is
the network file. So a folder with a network file is a member's, which needs no valid invitation.
"""

import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

import trio

from gossipbook.errors import ConnectionLost, NotAMember, RemoteError, Unreachable, UsageError
from gossipbook.finality.signing.first_state import FOR_SOLE_WITNESS
from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair
from gossipbook.peer.final.invitation import Invitation
from gossipbook.peer.final.inviter import RETIRED
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.resuming import Member
from gossipbook.replica.latest_seal import parse_checkpoint
from gossipbook.transport.handshake import OtherRelease
from gossipbook.transport.join_exchange import ask_inviter
from gossipbook.transport.join_frames import Refusal, Reply, Waiting, Welcome
from gossipbook.util.disk import write_file, writing
from gossipbook.util.terminal import escape_controls
from gossipbook.util.threads import in_thread

ATTEMPTS = 6
"""How often in a row the inviter may hang up, as it does when many guests connect at once."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.5, 5.0
MAX_REASON_LENGTH = 1_000

INVITER_S = 5.0
"""How long a returning member waits for the inviter."""


async def join(
    invitation: Invitation,
    folder: MemberFolder,
    name: str | None,
    *,
    alone: bool | None,
    report: Callable[[str], None],
) -> Member:
    """Make the folder a member's, unless it is one, and load it.

    ``report`` gets the reasons for waiting. Raises Unreachable, StoreError, and UsageError for a
    refusal.
    """
    with folder.preparing(name):
        folder.require_not_founding()
        is_key_new, is_returning = not folder.key.exists(), folder.network.exists()
        if not is_returning:
            if alone:
                raise UsageError(FOR_SOLE_WITNESS)
            guest_name = folder.member_name(name)
            keypair = await in_thread(folder.load_or_create_key)
            guest = Guest(invitation, folder, keypair, guest_name, is_key_unused=is_key_new)
            await guest.get_admitted(report)
    member = await Member.load(folder, invitation, is_key_new=is_key_new)
    if is_returning and member.inviter is not None:
        return await _come_back(member, invitation)
    return member


async def _come_back(member: Member, invitation: Invitation) -> Member:
    """Check that the invitation is to the folder's market, and get the inviter's checkpoint: to
    trust if the store is lost, and otherwise to fall back on. A member proceeds if the inviter does
    not answer, or runs another release: other peers may do.
    """
    folder = member.folder
    try:
        with trio.fail_after(INVITER_S):
            reply = await _ask(invitation, member.keypair, network_id=member.genesis.network_id)
    except Unreachable, ConnectionLost, OtherRelease, trio.TooSlowError:
        return member
    except RemoteError:
        return replace(member, has_met_stranger=True)
    if isinstance(reply, Refusal):
        raise _refused(reply)
    if isinstance(reply, Welcome) and not folder.store.exists():
        await in_thread(_save_checkpoint, folder, reply)
    elif isinstance(reply, Welcome):
        with suppress(UsageError):  # the inviter has none yet
            return replace(member, fallback=parse_checkpoint(reply.checkpoint))
    return member


class Guest:
    """A new guest's requests to its inviter. The replies go into the guest's folder."""

    def __init__(
        self,
        invitation: Invitation,
        folder: MemberFolder,
        keypair: Keypair,
        name: str,
        *,
        is_key_unused: bool,
    ) -> None:
        self._invitation = invitation
        self._folder = folder
        self._keypair = keypair
        self._name = name
        self._is_key_unused = is_key_unused  # whether no witness can have approved it

    async def get_admitted(self, report: Callable[[str], None]) -> None:
        """Ask until this key is a member, and save the network."""
        shown = ""
        pause_s = FIRST_PAUSE_S
        while isinstance(reply := await self._ask_patiently(), Waiting):
            self._is_key_unused = False
            if reply.reason != shown:
                shown = reply.reason
                report(f"waiting: {_reason_of(reply)}")
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
        if isinstance(reply, Refusal):
            if self._is_key_unused:
                self._folder.key.unlink()
            raise _refused(reply)
        await in_thread(_save_checkpoint, self._folder, reply)
        await in_thread(_save_network, self._folder, reply)

    async def _ask_patiently(self) -> Reply:
        """Ask, and again if the inviter hangs up."""
        attempt = 1
        while True:
            try:
                return await _ask(self._invitation, self._keypair, name=self._name)
            except Unreachable as error:
                raise Unreachable(
                    f"{error}. Check that the inviter's peer runs, and that its firewall and "
                    "router let that port through; then try again. If that peer has restarted or "
                    "moved, join with a new invitation, and keep your folder"
                ) from None
            except ConnectionLost as error:
                self._is_key_unused = False
                if attempt == ATTEMPTS:
                    raise Unreachable(
                        f"{error}. It is busy, or takes no guests; check the address, and try again"
                    ) from None
            except OtherRelease as error:
                raise UsageError(
                    f"cannot join at {self._invitation.address}: {error}. If the inviter restarts, "
                    "ask for a new invitation"
                ) from None
            except RemoteError as error:
                raise UsageError(
                    f"cannot join at {self._invitation.address}: {error}. The invitation is "
                    "mistyped, or belongs to another market; ask for a new one"
                ) from None
            await trio.sleep(random.uniform(0, attempt))
            attempt += 1


async def _ask(
    invitation: Invitation, keypair: Keypair, *, name: str = "", network_id: bytes = b""
) -> Reply:
    """Send one request: a new guest's with its name, or a member's with its network."""
    return await ask_inviter(
        invitation.address,
        keypair,
        pin=invitation.pin,
        secret=invitation.secret,
        name=name,
        network_id=network_id,
    )


def _save_checkpoint(folder: MemberFolder, welcome: Welcome) -> None:
    if welcome.checkpoint:
        parse_checkpoint(welcome.checkpoint)  # raises UsageError
        with folder.explaining_errors():
            write_file(folder.checkpoint, f"{welcome.checkpoint}\n", replace=True)


def _save_network(folder: MemberFolder, welcome: Welcome) -> None:
    with writing(folder.network, replace=True) as draft:
        draft.write(welcome.network_file.encode())
        draft.flush()
        Genesis.load(draft.name)  # raises UsageError, as for a later release's format


def _refused(refusal: Refusal) -> UsageError:
    error = NotAMember if refusal.reason.startswith(RETIRED) else UsageError
    return error(f"refused: {_reason_of(refusal)}")


def _reason_of(reply: Waiting | Refusal) -> str:
    """Return the inviter's words as one line that is safe to print."""
    return escape_controls(" ".join(reply.reason[:MAX_REASON_LENGTH].split()))
