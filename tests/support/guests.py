"""Guests that ask an inviter without sockets, for tests in virtual time."""

from unittest.mock import patch

import trio

from gossipbook.peer.final.invitation import Invitation
from gossipbook.transport.join_frames import Request, Waiting


async def final_reply(inviter, invitation, key, name):
    """Repeat a guest's request until it is welcomed or refused."""
    request = Request(key, Invitation.parse(invitation).secret, name, b"", b"")
    while isinstance(reply := await inviter._inviter.answer(request, name), Waiting):
        await trio.sleep(0.5)
    return reply


def invite(peer, **options):
    """Return an invitation of a peer on a ``MemoryNetwork``."""
    with patch.object(peer._inviter, "_address", "127.0.0.1:7000"):
        return peer.invite(**options)
