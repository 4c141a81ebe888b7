"""The guest's side of a member folder: gets admitted by an invitation, and catches up.

A guest runs no peer until it is admitted. It makes its key, and asks the inviter until the reply is
the network file. So a folder with a network file is a member's, which needs no valid invitation.
"""

import random
from collections.abc import Callable

import trio

from gossipbook.errors import ConnectionLost, NotAMember, RemoteError, Unreachable, UsageError
from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.genesis import Genesis
from gossipbook.peer.invitation import Invitation
from gossipbook.peer.inviter import RETIRED
from gossipbook.peer.peer import POLL_S, Peer
from gossipbook.replica.checkpoint import parse_checkpoint
from gossipbook.transport.join_exchange import ask_inviter
from gossipbook.transport.join_frames import Refusal, Reply, Waiting, Welcome
from gossipbook.util.disk import sync_folder
from gossipbook.util.terminal import escape_controls

ATTEMPTS = 6
"""How often in a row the inviter may hang up, as it does when many guests connect at once."""
FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.5, 5.0
MAX_REASON_LENGTH = 1_000

RETURN_S = 5.0
"""How long a returning member waits for the inviter, and then for a link."""

IF_MOVED = "If the inviter's address has changed, join with a new invitation, and keep your folder"


async def present_invitation(
    invitation: Invitation, folder: MemberFolder, name: str | None, report: Callable[[str], None]
) -> str | None:
    """Make the folder a member's, unless it is one. Return the checkpoint to catch up from, if any.

    ``report`` gets the reasons for waiting. Raises Unreachable, StoreError, and UsageError for a
    refusal.
    """
    lost_key = f"invite {name or folder.path.name} lost-key"
    with folder.preparing(
        if_key_is_lost=f"move {folder.path} away, and ask a witness for `{lost_key}`"
    ):
        if folder.founding.exists():
            raise UsageError(
                f"{folder.path} is left from an attempt to start a market; delete it first"
            )
        if folder.network.exists():
            await Guest(invitation, folder, "", report).come_back()  # a member has a name
        else:
            await Guest(invitation, folder, folder.member_name(name), report).get_admitted()
        return folder.checkpoint.read_text().strip() if folder.checkpoint.exists() else None


async def catch_up(peer: Peer, folder: MemberFolder, *, limit_s: float) -> bool:
    """Wait until the peer can trade, and return whether it can. Give up after ``limit_s``, or after
    ``RETURN_S`` if no other peer is linked.
    """
    started_s = trio.current_time()
    while not (peer.caught_up and peer.can_submit):
        if trio.current_time() - started_s > (limit_s if peer.peers() else RETURN_S):
            return False
        await trio.sleep(POLL_S)
    folder.checkpoint.unlink(missing_ok=True)
    return True


class Guest:
    """A guest's requests to its inviter. The replies go into the guest's folder."""

    def __init__(
        self, invitation: Invitation, folder: MemberFolder, name: str, report: Callable[[str], None]
    ) -> None:
        self._invitation = invitation
        self._folder = folder
        self._name = name
        self._report = report
        self._is_key_unused = not folder.key.exists()  # whether no witness can have approved it
        self._keypair = folder.load_or_create_key()

    async def get_admitted(self) -> None:
        """Ask until this key is a member, and save the network."""
        shown, pause_s = "", FIRST_PAUSE_S
        while isinstance(reply := await self._ask_patiently(), Waiting):
            self._is_key_unused = False
            if reply.reason != shown:
                shown = reply.reason
                self._report(f"waiting: {_reason_of(reply)}")
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
        if isinstance(reply, Refusal):
            if self._is_key_unused:
                self._folder.key.unlink()
            raise _refused(reply)
        self._save_checkpoint(reply)
        received = self._folder.path / "received.network"
        write_atomically(received, reply.network_file)
        Genesis.load(received)  # raises UsageError, as for a later release's format
        received.replace(self._folder.network)
        sync_folder(self._folder.path)

    async def come_back(self) -> None:
        """Check that the invitation is to the folder's market, and get a checkpoint if the store is
        lost. A member goes on if the inviter does not answer: other peers may.
        """
        network_id = Genesis.load(self._folder.network).network_id
        try:
            with trio.fail_after(RETURN_S):
                reply = await self._ask(network_id)
        except (Unreachable, ConnectionLost, trio.TooSlowError):
            return
        except RemoteError as error:
            self._report(f"{self._invitation.address}: {error}")
            return
        if isinstance(reply, Refusal):
            raise _refused(reply)
        if isinstance(reply, Welcome) and not self._folder.store.exists():
            self._save_checkpoint(reply)

    def _save_checkpoint(self, welcome: Welcome) -> None:
        if welcome.checkpoint:
            parse_checkpoint(welcome.checkpoint)  # raises UsageError
            write_atomically(self._folder.checkpoint, f"{welcome.checkpoint}\n")

    async def _ask_patiently(self) -> Reply:
        """Ask as a new guest, and again if the inviter hangs up."""
        attempt = 1
        while True:
            try:
                return await self._ask(b"")
            except Unreachable as error:
                raise Unreachable(
                    f"{error}. Check that the inviter's peer runs, and that its firewall and "
                    f"router let that port through; then try again. {IF_MOVED}"
                ) from None
            except ConnectionLost as error:
                self._is_key_unused = False
                if attempt == ATTEMPTS:
                    raise Unreachable(
                        f"{error}. It is busy, or takes no guests; check the address, and try again"
                    ) from None
            except RemoteError as error:
                raise UsageError(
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


def _refused(refusal: Refusal) -> UsageError:
    error = NotAMember if refusal.reason.startswith(RETIRED) else UsageError
    return error(f"refused: {_reason_of(refusal)}")


def _reason_of(reply: Waiting | Refusal) -> str:
    """Return the inviter's words as one line that is safe to print."""
    return escape_controls(" ".join(reply.reason[:MAX_REASON_LENGTH].split()))
