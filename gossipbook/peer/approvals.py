"""Follows a witness's approvals on their way to a seal, for the inviter and the prompt."""

import trio

from gossipbook.genesis.member_names import name_key
from gossipbook.gossip.mesh import mesh_digest
from gossipbook.identity import PeerId
from gossipbook.peer_view import PeerView
from gossipbook.replica.member_changes import Admit
from gossipbook.replica.statements import Kind

SEALED_WITHIN_S = 3.0  # usually a fraction of a second
MESHED_WITHIN_S = 4.0  # a tunnel opens after a second or two, and the next ping reports it
POLL_S = 0.02


async def wait_until_sealed(peer: PeerView) -> bool:
    """Wait a few seconds for our own log to become final, and return whether it did."""
    length = peer.replica.head(peer.peer_id).length
    with trio.move_on_after(SEALED_WITHIN_S):
        while True:
            await trio.sleep(POLL_S)
            log = peer.replica.logs[peer.peer_id]
            if log.sealed_length >= length or log.is_closed:
                return True
    return False


async def wait_until_meshed(peer: PeerView) -> None:
    """Wait a few seconds for three or more witnesses to report links to each other."""
    witnesses = peer.membership.witnesses
    mesh, others = mesh_digest(witnesses), len(witnesses) - 1
    with trio.move_on_after(MESHED_WITHIN_S):
        while others > 1 and sum(link.mesh == mesh for link in peer.running.links) < others:
            await trio.sleep(POLL_S)


def name_to_admit(peer: PeerView, key: PeerId) -> str | None:
    """Return the name that a witness has given or proposed along with a key's admission."""
    roster = peer.replica.roster
    if held := roster.claim(Kind.NAME, key).value:
        return held.decode()
    for change, approved_by, _ in peer.membership.proposals:
        if isinstance(change, Admit) and change.key == key:
            return roster.proposed_name(key, approved_by)
    return None


def pending_guest(peer: PeerView, name: str) -> PeerId | None:
    """Return the key that awaits admission under this name, if any."""
    for change, _, _ in peer.membership.proposals:
        if isinstance(change, Admit) and not peer.replica.may_write(change.key):
            proposed = name_to_admit(peer, change.key)
            if proposed and name_key(proposed) == name_key(name):
                return change.key
    return None
