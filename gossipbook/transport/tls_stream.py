"""TLS over one socket: bytes in, bytes out, for one task that reads and one that sends.

The SSL object works in memory; what it reads and writes goes through the socket here::

    send_now --> SSL object --> unsent --> socket       flush: when the socket takes no more at once
    receive_some <-- SSL object <------- socket

``trio.SSLStream`` does this for any stream and any number of tasks. For a small frame it takes
nearly twice the processor time.

A connection may end without TLS's own goodbye: each frame begins with its length, so a part of one
is never taken for a whole one.
"""

import socket
from ssl import MemoryBIO, SSLContext, SSLError, SSLWantReadError

import trio

from gossipbook.util.descriptors import close_on_fork

RECORD_BYTES = 16_384
"""The most that the SSL object returns at once."""

RECEIVE_BYTES = 65_536

ANSWERS_LIMIT_BYTES = 65_536
"""TLS answers each request for new keys. An end that leaves more bytes of answers unread, those to
some 2,400 requests, is hostile."""


class TlsStream:
    """One end of a TLS connection. All its methods raise OSError, SSLError or ClosedResourceError
    once it is broken."""

    def __init__(
        self, stream: trio.SocketStream, context: SSLContext, *, server_side: bool = False
    ) -> None:
        """Take the socket out of ``stream``, which is closed from now on."""
        taken = stream.socket
        # Named here, since the system cannot tell them once the connection has ended.
        kind = taken.family, taken.type, taken.proto
        self._socket = socket.socket(*kind, fileno=taken.detach())
        self._socket.setblocking(False)
        close_on_fork(self._socket)
        self._incoming, self._outgoing = MemoryBIO(), MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)
        self._unsent = b""
        self._has_ended = False

    @property
    def certificate(self) -> bytes:
        """The certificate of the other end (DER). Raises SSLError."""
        try:
            return self._tls.getpeercert(binary_form=True) or b""
        except ValueError as error:  # a bad record has ended the session
            raise SSLError("the TLS session is broken") from error

    async def do_handshake(self) -> None:
        """Agree on keys; before that nothing can be sent or received."""
        while True:
            try:
                self._tls.do_handshake()
            except SSLWantReadError:
                await self.flush()
                await self._receive()
                if self._has_ended:
                    raise trio.BrokenResourceError("it hung up during the handshake") from None
            else:
                return await self.flush()

    # ---------------------------------------------------------------- sending

    def send_now(self, data: bytes) -> bool:
        """Encrypt and send, and return whether everything has left. If not, call ``flush`` before
        sending more, or the unsent bytes grow."""
        if data:  # some versions of Python take an empty write for the end
            self._tls.write(data)
        return self._send_unsent()

    async def flush(self) -> None:
        """Wait until everything has left. Cancelling it loses nothing: the next call goes on."""
        while not self._send_unsent():
            await trio.lowlevel.wait_writable(self._socket)

    def _send_unsent(self) -> bool:
        self._unsent += self._outgoing.read()
        if self._unsent:
            try:
                sent = self._socket.send(self._unsent)
            except BlockingIOError:
                return False
            self._unsent = self._unsent[sent:]
        return not self._unsent

    # ---------------------------------------------------------------- receiving

    async def receive_some(self) -> bytes:
        """All bytes that have come; none if the other end has closed or broke a rule of TLS.
        Cancelling it loses nothing."""
        while not (data := self._decrypted()) and not self._has_ended:
            await self._receive()
        return data

    async def _receive(self) -> None:
        await trio.lowlevel.wait_readable(self._socket)
        try:
            data = self._socket.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        self._incoming.write(data)
        self._has_ended = not data

    def _decrypted(self) -> bytes:
        """The content of the records that have come."""
        records = []
        try:
            while self._incoming.pending and not self._has_ended:
                records.append(self._tls.read(RECORD_BYTES))
                self._has_ended = not records[-1]
        except SSLWantReadError:
            pass  # the rest of a record is under way
        except SSLError:
            self._has_ended = True
        if self._outgoing.pending and not self._unsent:
            self._send_unsent()
        self._has_ended |= self._outgoing.pending > ANSWERS_LIMIT_BYTES
        return b"".join(records)

    # ---------------------------------------------------------------- closing

    async def hang_up(self) -> None:
        """End our direction, and wait until the other end has read everything and closes, too.
        Closing with unread bytes would reset the connection and lose bytes under way."""
        self._socket.shutdown(socket.SHUT_WR)
        self._has_ended = False  # TLS may have ended, TCP has not
        while not self._has_ended:
            await self._receive()
            self._incoming.read()

    @property
    def remote_host(self) -> str:
        """The address of the other end; empty if it has hung up."""
        try:
            return str(self._socket.getpeername()[0])
        except (OSError, IndexError):
            return ""

    def detach(self) -> socket.socket:
        """Return the socket, for use without this TLS session. No byte may be in transit."""
        kind = self._socket.family, self._socket.type, self._socket.proto
        detached = socket.socket(*kind, fileno=self._socket.detach())
        detached.setblocking(False)
        return detached

    def close(self) -> None:
        """Close the socket, and wake the tasks that wait for it."""
        if self._socket.fileno() >= 0:
            trio.lowlevel.notify_closing(self._socket)
            self._socket.close()
