"""The relay's side of a TLS tunnel: a plain socket to each authenticated witness."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import trio

from gossipbook.errors import ConnectionLost
from gossipbook.identity import PeerId
from gossipbook.transport.interface import Leg
from gossipbook.transport.tls_stream import RECEIVE_BYTES, TlsStream
from gossipbook.util.descriptors import close_on_fork

BEGIN: Final = b"\x01"
"""The byte with which the relay signals that the other witness has connected. All later bytes come
from that witness.
"""

_LOST = (trio.BrokenResourceError, trio.ClosedResourceError, OSError)


class TlsLeg:
    """The relay's socket to the witness ``peer_id``, which wants a tunnel to ``target``."""

    def __init__(self, tls: TlsStream, peer_id: PeerId, target: PeerId) -> None:
        self.peer_id = peer_id
        self.target = target
        self._socket = tls.detach()
        self._stream = trio.SocketStream(trio.socket.from_stdlib_socket(self._socket))
        close_on_fork(self._socket)

    def begin(self, other: Leg) -> None:
        """Signal to this witness that it can start its handshake with the other witness."""
        with suppress(OSError):  # the buffer is empty, so this fails only if the witness is gone
            self._socket.send(BEGIN)

    async def receive(self) -> Sequence[bytes]:
        """Return the next bytes. Raises ConnectionLost."""
        with suppress(*_LOST):
            if data := await self._stream.receive_some(RECEIVE_BYTES):
                return [data]
        raise ConnectionLost("the witness has closed its end of the tunnel")

    async def send(self, pieces: Sequence[bytes]) -> None:
        """Send bytes, and wait while the witness is slow to read. Raises ConnectionLost."""
        try:
            await self._stream.send_all(b"".join(pieces))
        except _LOST as error:
            raise ConnectionLost("the witness has closed its end of the tunnel") from error

    def close(self) -> None:
        """Close the socket, and wake the tasks that use it."""
        self._stream.socket.close()
