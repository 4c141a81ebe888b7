"""Runs either side of the join exchange over TLS. ``join_frames.py`` describes the exchange.

The connection ends with the reply, and never becomes a link.
"""

from abc import ABC, abstractmethod
from secrets import token_bytes
from ssl import SSLError

import trio

from gossipbook.errors import ConnectionLost, ProtocolViolation, Unreachable
from gossipbook.gossip.framework.interface import OTHER_RELEASE
from gossipbook.identity import Keypair
from gossipbook.transport.address import HostPort
from gossipbook.transport.certificate import dialler_context
from gossipbook.transport.framing import FrameReader
from gossipbook.transport.handshake import MAX_FRAME_BYTES, NONCE_BYTES, OtherRelease, Transcript
from gossipbook.transport.join_frames import (
    GUEST,
    INVITER,
    MAX_REPLY_BYTES,
    NONCE_PREFIX,
    WRONG_PIN,
    Identity,
    Knock,
    Refusal,
    Reply,
    Request,
    decode_frame,
    encode_frame,
)
from gossipbook.transport.tcp import connect
from gossipbook.transport.tls import Visit
from gossipbook.transport.tls_stream import TlsStream, next_frame, send_frames

TIMEOUT_S = 20.0
"""The guest's timeout for one exchange. It exceeds that of the inviter's side."""


async def ask_inviter(
    address: HostPort, keypair: Keypair, *, pin: bytes, secret: bytes, name: str, network_id: bytes
) -> Reply:
    """Send a request to the inviter whose key begins with ``pin``, and return its reply.

    Raises Unreachable if nobody answers, ConnectionLost if the exchange is cut short,
    OtherRelease, and any other RemoteError if the other end is not the inviter.
    """
    with trio.move_on_after(TIMEOUT_S):
        tls = TlsStream(await connect(address), dialler_context())
        try:
            reader = FrameReader(MAX_FRAME_BYTES)
            await tls.do_handshake()
            signature = (await _verify_inviter(tls, reader, pin)).prove(GUEST, keypair)
            request = Request(keypair.peer_id, secret, name, network_id, signature)
            await send_frames(tls, encode_frame(request))
            reader.limit_bytes = MAX_REPLY_BYTES
            if not isinstance(reply := decode_frame(await next_frame(tls, reader)), Reply):
                raise ProtocolViolation("the inviter did not reply to the request")
            return reply
        except (OSError, SSLError, trio.BrokenResourceError, ConnectionLost) as error:
            raise ConnectionLost(f"{address} closed the connection without a reply") from error
        finally:
            tls.close()
    raise Unreachable(f"{address} did not reply within {TIMEOUT_S:.0f} s")


async def _verify_inviter(tls: TlsStream, reader: FrameReader, pin: bytes) -> Transcript:
    """Have the other end prove that it has the pinned key, and return the signed transcript."""
    knock = encode_frame(Knock(pin, _new_nonce()))
    await send_frames(tls, knock)
    answer = await next_frame(tls, reader)
    identity = None if answer == WRONG_PIN else decode_frame(answer)
    if not (isinstance(identity, Identity) and identity.key.startswith(pin)):
        raise ProtocolViolation("the peer at that address did not issue this invitation")
    transcript = Transcript(tls.certificate, knock, identity.key + identity.nonce)
    transcript.check(INVITER, identity.key, identity.signature)
    if not identity.nonce.startswith(NONCE_PREFIX):
        raise OtherRelease
    return transcript


class GuestHandler(ABC):
    """The inviter's side, for ``TlsEndpoint.guest_handler``. A subclass decides the replies."""

    @abstractmethod
    async def answer(self, request: Request, source: str) -> Reply:
        """Return the reply to a guest that has proven its key. ``source`` identifies the guest's
        host, for rate limits.
        """

    async def serve(self, visit: Visit) -> None:
        """Run the exchange. Raises RemoteError, and the errors of a broken connection."""
        tls, keypair = visit.tls, visit.keypair
        first = decode_frame(visit.knock)
        if not (isinstance(first, Knock) and keypair.peer_id.startswith(first.pin)):
            await send_frames(tls, WRONG_PIN)  # a stranger does not even learn our key
            raise ProtocolViolation("the guest has an invitation from another key")
        can_link = first.nonce.startswith(NONCE_PREFIX)
        if not can_link:
            visit.on_other_release()  # now, since the guest may hang up when it sees our nonce
        nonce = _new_nonce()
        transcript = Transcript(visit.certificate, visit.knock, keypair.peer_id + nonce)
        identity = Identity(keypair.peer_id, nonce, transcript.prove(INVITER, keypair))
        await send_frames(tls, encode_frame(identity))
        if not isinstance(request := decode_frame(await next_frame(tls, visit.reader)), Request):
            raise ProtocolViolation("the guest's second frame is not a request")
        transcript.check(GUEST, request.key, request.signature)
        reply = await self.answer(request, visit.source) if can_link else Refusal(OTHER_RELEASE)
        await send_frames(tls, encode_frame(reply))


def _new_nonce() -> bytes:
    return NONCE_PREFIX + token_bytes(NONCE_BYTES - len(NONCE_PREFIX))
