"""Links between machines: TLS 1.3 over TCP, and a handshake that proves who is at the other end.

Users make a ``TlsTransport``. An open one listens (unless it only dials), limits connections
(``admission``), has both sides prove their identity (``handshake``), and carries frames
(``framing``)::

    TCP --> admission --> TLS --> hellos and proofs --> accept() gives the connection
            too many:     15 s in all, 1 KiB a frame
            closed, with a logged reason

A connection reaches the peer only when the other side is authenticated; before that, a mistake ends
that one connection. After the handshake a frame may have 256 KiB, and one that has begun must go on
at a minimum rate. TCP bounds the unread bytes: the sender waits.

For a tunnel, both witnesses authenticate to the relay and drop that TLS session. The relay splices
their sockets, and they run TLS and the same handshake again, with each other.

Frames leave in pieces of 64 KiB at most, each encrypted at once. If a cancelled ``send`` leaves a
part of a piece, that goes first next time.
"""

from __future__ import annotations

import errno
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from secrets import token_bytes
from ssl import SSLContext, SSLError

import trio

from gossipbook.errors import (
    ConnectionLost,
    ProtocolViolation,
    RemoteError,
    Unreachable,
    UsageError,
)
from gossipbook.genesis import Genesis
from gossipbook.gossip.config import MAX_FRAME_BYTES
from gossipbook.gossip.interface import PUBLIC, Address
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.transport import handshake
from gossipbook.transport.address import (
    HostPort,
    believed,
    parse,
    scope_of,
    scope_of_host,
    source_of,
)
from gossipbook.transport.admission import Admission
from gossipbook.transport.certificate import ListenerContext, dialler_context, listener_context
from gossipbook.transport.framing import FrameReader, framed
from gossipbook.transport.handshake import Hello, Transcript, encode_proof
from gossipbook.transport.interface import Leg, admits_members
from gossipbook.transport.refusal_log import RefusalLog
from gossipbook.transport.tls_leg import BEGIN, TlsLeg
from gossipbook.transport.tls_stream import TlsStream
from gossipbook.util.descriptors import close_on_fork

HANDSHAKE_S = 15.0
"""From the TCP connection to the last proof, which takes two and a half round trips."""

ACCEPT_LIMIT = 64
"""Proven connections that may wait for ``accept``; the peer takes them at once."""

BACKLOG = 256
PORT_TRIES = 20
"""Free ports that are tried until one is free at each address to listen at."""

PIECE_BYTES = 65_536
FRAME_PATIENCE_S = 10.0
"""The time that one frame may take, besides a second for each `LEAST_BYTES_PER_S` of it."""
LEAST_BYTES_PER_S = 2_048

ASLEEP_S = 1.0
"""If a deadline is noticed so much late, this process stood still, and not the link."""

LINGER_S = 0.25
"""The time that closing waits for the other side to close, so that the last frames arrive."""

LOST = (trio.BrokenResourceError, trio.ClosedResourceError, OSError, SSLError)


class TlsTransport:
    """Links over the network. One value serves one peer at a time.

    - ``listen``: where others can dial this peer, "HOST:PORT": "[::]:7000" or ":7000" for all
      addresses of the machine, "0.0.0.0:7000" for all IPv4 addresses, port 0 for any free port.
      Without it the peer only dials others.
    - ``advertise``: the address to tell others, if it is not the one listened at: behind a router
      or a proxy, or a name. Without it, others dial the address from which the peer connects, if it
      listens at all addresses.

    Raises UsageError for a malformed address.
    """

    def __init__(self, listen: str | None = None, *, advertise: str | None = None) -> None:
        self.listen = None if listen is None else parse(listen, port_zero=True)
        self.advertise = None if advertise is None else parse(advertise)
        if self.advertise is not None and self.advertise.is_wildcard:
            raise UsageError(
                f"advertise={advertise!r} stands for all addresses of a machine and cannot be "
                "dialled; name one, or leave it out"
            )
        if self.advertise is not None and self.listen is None:
            raise UsageError(f"advertise={advertise!r} without listen=; give both, or only listen=")

    def __repr__(self) -> str:
        return f"<TlsTransport {self.listen or 'that only dials'}>"

    def parse_address(self, text: str) -> Address:
        """The address in "HOST:PORT". Raises UsageError for anything else."""
        return str(parse(text)).encode()

    @asynccontextmanager
    async def open(self, genesis: Genesis, keypair: Keypair) -> AsyncIterator[TlsEndpoint]:
        """Listen, until the end of the block. Raises UsageError if the address is not available."""
        listeners = [] if self.listen is None else await _listen(self.listen)
        endpoint = TlsEndpoint(genesis, keypair, self._named(listeners))
        failure: BaseException | None = None
        async with trio.open_nursery() as nursery:
            for listener in listeners:
                close_on_fork(listener.socket)
                nursery.start_soon(endpoint.keep_accepting, listener, nursery)
            try:
                yield endpoint
            except BaseException as error:  # raised below: the nursery would wrap it in a group
                failure = error
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                for listener in listeners:
                    await listener.aclose()
                await endpoint.aclose()
        if failure is not None:
            raise failure

    def _named(self, listeners: Sequence[trio.SocketListener]) -> HostPort | None:
        """The address at which others can dial; the system may have chosen the port."""
        if self.advertise is not None or not listeners:
            return self.advertise
        assert self.listen is not None
        host, port, *_ = listeners[0].socket.getsockname()
        if self.listen.is_wildcard:
            host = "::" if len(listeners) > 1 else host
        else:
            host = self.listen.host
        return HostPort(host, port)


async def _listen(where: HostPort) -> list[trio.SocketListener]:
    """A listener for each address that the host stands for, all with one port."""
    everywhere = where.is_wildcard and where.host != "0.0.0.0"
    listen = partial(
        trio.open_tcp_listeners, host=None if everywhere else where.host, backlog=BACKLOG
    )
    tries_left = PORT_TRIES
    while True:
        try:
            listeners = await listen(where.port)
            ports = [listener.socket.getsockname()[1] for listener in listeners]
            if len(set(ports)) == 1:
                return listeners
            for listener in listeners:  # port 0, and each address got another port
                await listener.aclose()
            return await listen(ports[0])
        except (OSError, UnicodeError) as error:
            tries_left -= 1
            if where.port or not tries_left or getattr(error, "errno", 0) != errno.EADDRINUSE:
                raise UsageError(f"cannot listen at {where}: {_why_not(error, where)}") from error


def _why_not(error: OSError | UnicodeError, where: HostPort) -> str:
    """The reason why listening failed, and what to do."""
    number = getattr(error, "errno", None)
    if number == errno.EADDRINUSE:
        return "another program listens there; choose another port, or port 0 for any free one"
    if number == errno.EADDRNOTAVAIL:
        return (
            f"this machine does not have that address; listen at 0.0.0.0:{where.port}, which is "
            "all that it has, and advertise the address that others dial"
        )
    return f"{error}; choose another address or port"


class TlsEndpoint:
    """An open ``TlsTransport``."""

    def __init__(self, genesis: Genesis, keypair: Keypair, named: HostPort | None) -> None:
        self.address: Address | None = None if named is None else str(named).encode()
        self.admission = Admission()
        self.refusals = RefusalLog()
        self.admits = admits_members(genesis)
        self._genesis = genesis
        self._keypair = keypair
        self._process = token_bytes(handshake.PROCESS_BYTES)
        # A peer that listens at all addresses does not know which of them others can reach.
        self._claim = self.address
        if named is not None and named.is_wildcard:
            self._claim = str(HostPort("", named.port)).encode()
        self._listener: ListenerContext = listener_context()
        self._dialler: SSLContext = dialler_context()
        self._proven, self._accepting = trio.open_memory_channel[TlsConnection](ACCEPT_LIMIT)
        self._legs, self._accepting_legs = trio.open_memory_channel[TlsLeg](ACCEPT_LIMIT)
        self._connections: dict[TlsConnection, None] = {}

    scope_of = staticmethod(scope_of)

    async def dial(self, address: Address, expected: PeerId | None) -> TlsConnection:
        """Connect. Raises Unreachable, or RemoteError if one side refuses the other."""
        return await self._dial(address, self._hello(expected))

    async def _dial(self, address: Address, hello: Hello) -> TlsConnection:
        where = _dialable(address)
        try:
            stream = await trio.open_tcp_stream(where.host, where.port)
        except (OSError, UnicodeError) as error:
            raise Unreachable(f"nobody answers at {where}: {_reason(error)}") from error
        tls = TlsStream(stream, self._dialler)
        connection: TlsConnection | None = None
        try:
            with trio.move_on_after(HANDSHAKE_S):
                connection = await self._introduce(tls, address, hello)
        except (*LOST, ConnectionLost) as error:
            raise Unreachable(f"{where} hung up during the handshake") from error
        finally:
            if connection is None:
                tls.close()
        if connection is None:
            raise Unreachable(f"{where} did not end the handshake within {HANDSHAKE_S:.0f} s")
        return connection

    async def accept(self) -> TlsConnection:
        """The next authenticated connection that another peer dialled."""
        return await self._accepting.receive()

    # ---------------------------------------------------------------- tunnels

    async def open_tunnel(self, address: Address, relay: PeerId, target: PeerId) -> TlsConnection:
        """Wait at the relay for ``target``, and authenticate it through the relay. Raises
        Unreachable and RemoteError."""
        leg = await self._dial(address, replace(self._hello(target), versions=handshake.LEG))
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(leg.detach().detach()))
        close_on_fork(stream.socket)
        tls: TlsStream | None = None
        try:
            if leg.peer_id != relay or await stream.receive_some(1) != BEGIN:
                raise Unreachable(f"{short(relay)} relays no tunnel to {short(target)}")
            hello = replace(self._hello(target), address=None)
            if self._keypair.peer_id < target:
                tls = TlsStream(stream, self._dialler)
                connection = await self._introduce(tls, None, hello)
            else:
                tls = TlsStream(stream, self._listener.context, server_side=True)
                connection = await self._answer(tls, None)
            if connection.peer_id != target or connection.tunnel_target is not None:
                self.forget(connection)
                raise ProtocolViolation(f"{short(relay)} has joined this peer with another")
            connection.is_tunnel, connection.scope, tls = True, PUBLIC, None
            return connection
        except (*LOST, ConnectionLost) as error:
            raise Unreachable(f"the tunnel to {short(target)} broke in its handshake") from error
        finally:
            stream.socket.close()  # which does nothing once TLS has taken the socket
            if tls is not None:
                tls.close()

    async def accept_leg(self) -> Leg:
        """Return the next authenticated leg of a tunnel through this peer."""
        return await self._accepting_legs.receive()

    # ---------------------------------------------------------------- closing

    async def aclose(self) -> None:
        """Close every connection."""
        with suppress(trio.WouldBlock):
            while True:
                self._accepting_legs.receive_nowait().close()
        async with trio.open_nursery() as nursery:
            for connection in list(self._connections):
                nursery.start_soon(connection.aclose)

    # ---------------------------------------------------------------- admission

    async def keep_accepting(self, listener: trio.SocketListener, nursery: trio.Nursery) -> None:
        """Authenticate each connection in a task of its own."""
        while True:
            try:
                stream = await listener.accept()
            except OSError as error:  # too many open files, for example: it passes, and links go on
                self.refusals.refused("an unknown address", f"cannot accept: {error}")
                await trio.sleep(0.1)
                continue
            host = _host_of(stream)
            if self.admission.may_connect(source_of(host), trio.current_time()):
                nursery.start_soon(self._authenticate, stream, host)
            else:
                self.refusals.refused(host, "it connects too often")
                stream.socket.close()

    async def _authenticate(self, stream: trio.SocketStream, host: str) -> None:
        """Authenticate one connection, and hand it over or close it."""
        tls = TlsStream(stream, self._listener.context, server_side=True)
        reason = f"it did not prove who it is within {HANDSHAKE_S:.0f} s"
        with trio.CancelScope(deadline=trio.current_time() + HANDSHAKE_S) as scope:
            unauthenticated = self.admission.add(source_of(host), scope.cancel)
            try:
                connection = await self._answer(tls, host)
                reason = self._hand_over(connection)
            except RemoteError as error:
                reason = str(error)
            except (*LOST, ConnectionLost):
                reason = "it hung up, or spoke no TLS 1.3, before it had proven who it is"
            finally:
                self.admission.remove(unauthenticated)
                if reason:
                    tls.close()
        if scope.cancelled_caught and trio.current_time() < scope.deadline:
            reason = "there were too many unauthenticated connections, and it was the oldest"
        if reason:
            self.refusals.refused(host, reason)

    def _hand_over(self, connection: TlsConnection) -> str:
        """Give an authenticated connection to ``accept``. Returns the reason if that fails, else an
        empty text."""
        target = connection.tunnel_target
        channel = self._proven if target is None else self._legs
        if channel.statistics().current_buffer_used >= ACCEPT_LIMIT:
            self.forget(connection)
            return "too many connections wait to be accepted"
        if target is None:
            self._proven.send_nowait(connection)
        else:
            self._legs.send_nowait(TlsLeg(connection.detach(), connection.peer_id, target))
        return ""

    # ---------------------------------------------------------------- hellos and proofs

    async def _introduce(
        self, tls: TlsStream, address: Address | None, hello: Hello
    ) -> TlsConnection:
        """The dialler's side."""
        reader = FrameReader(handshake.MAX_FRAME_BYTES)
        await tls.do_handshake()
        ours = hello.encode()
        await _say(tls, ours)
        answer = await _next_frame(tls, reader)
        refusal = handshake.refusal_in(answer, self._genesis)
        if refusal is not None:
            raise refusal
        theirs = handshake.decode_hello(answer)
        welcome = self.admits(theirs.peer_id, dialled=True)
        handshake.check_hello(theirs, self._genesis, is_welcome=welcome)
        transcript = Transcript(tls.certificate, ours, answer)
        proof = handshake.decode_proof(await _next_frame(tls, reader))
        transcript.check(handshake.LISTENER, theirs.peer_id, proof)
        await _say(tls, encode_proof(transcript.prove(handshake.DIALLER, self._keypair)))
        return TlsConnection(self, tls, reader, theirs, address)

    async def _answer(self, tls: TlsStream, host: str | None) -> TlsConnection:
        """The listener's side. ``host`` is None in a tunnel."""
        reader = FrameReader(handshake.MAX_FRAME_BYTES)
        await tls.do_handshake()
        theirs_frame = await _next_frame(tls, reader)
        theirs = handshake.decode_hello(theirs_frame)
        welcome = self.admits(theirs.peer_id, dialled=False)
        refusal = handshake.refusal_of(theirs, self._genesis, is_welcome=welcome)
        if refusal is not None:
            await _say(tls, refusal)
            handshake.check_hello(theirs, self._genesis, is_welcome=welcome)
        hello = self._hello(None)
        ours = (replace(hello, address=None) if host is None else hello).encode()
        transcript = Transcript(self._listener.certificate, theirs_frame, ours)
        ours_proof = transcript.prove(handshake.LISTENER, self._keypair)
        await _say(tls, ours, encode_proof(ours_proof))
        proof = handshake.decode_proof(await _next_frame(tls, reader))
        transcript.check(handshake.DIALLER, theirs.peer_id, proof)
        if host is None:
            return TlsConnection(self, tls, reader, theirs, None)
        address = None if theirs.address is None else believed(theirs.address, host)
        return TlsConnection(self, tls, reader, theirs, address, source_of(host))

    def _hello(self, expected: PeerId | None) -> Hello:
        nonce = self._process + token_bytes(handshake.NONCE_BYTES - handshake.PROCESS_BYTES)
        who = self._genesis.network_id, self._keypair.peer_id
        return Hello(*who, nonce, expected, self._claim)

    def forget(self, connection: TlsConnection) -> None:
        """Stop keeping a connection that is closed."""
        self._connections.pop(connection, None)


@dataclass(eq=False, repr=False)
class TlsConnection:
    """One end of an authenticated connection."""

    _endpoint: TlsEndpoint
    _tls: TlsStream
    _reader: FrameReader
    _theirs: Hello
    address: Address | None
    _source: str | None = None  # counted by admission; None if we dialled
    is_tunnel: bool = False
    _is_broken: bool = False
    _closed: bool = False
    _is_receiving: bool = False

    def __post_init__(self) -> None:
        self._endpoint._connections[self] = None
        self._reader.limit_bytes = MAX_FRAME_BYTES
        self.peer_id = self._theirs.peer_id
        self.process = self._theirs.process
        self.tunnel_target = self._theirs.tunnel_target
        self.scope = scope_of_host(self._tls.remote_host)
        self._patience_s = FRAME_PATIENCE_S  # time left for the unfinished frame

    def __repr__(self) -> str:
        return f"<TlsConnection to {short(self.peer_id)}>"

    def detach(self) -> TlsStream:
        """End this connection before its first frame, and return its stream."""
        self._endpoint.forget(self)
        return self._tls

    def send_now(self, frames: Sequence[bytes]) -> bool:
        """Send frames without waiting, and return whether there is room for more."""
        if self._closed or self._is_broken:
            return False
        try:
            return self._tls.send_now(framed(frames))
        except LOST:
            self._is_broken = True
            return False

    async def send(self, frames: Sequence[bytes]) -> None:
        """Send frames; waits while the other end is slow to read."""
        await self._flush()
        for piece in _pieces(frames):
            if not self.send_now(piece):
                await self._flush()

    async def _flush(self) -> None:
        """Wait until there is room for more."""
        await trio.lowlevel.checkpoint()
        if self._closed or self._is_broken:
            raise self._lost()
        try:
            await self._tls.flush()
        except LOST as error:
            self._is_broken = True
            raise self._lost() from error

    async def receive(self) -> Sequence[bytes]:
        """Frames that have arrived, at least one; more may have arrived, too."""
        while not (frames := [] if self._closed else self._reader.all_frames()):
            self._reader.feed(await self._receive_some())
        self._patience_s = FRAME_PATIENCE_S  # for the frame that these bytes may have begun
        return frames

    async def _receive_some(self) -> bytes:
        """The next bytes."""
        if self._closed:
            raise self._lost()
        self._is_receiving = True
        try:
            inside = self._reader.is_inside
            data = await (self._receive_more() if inside else self._tls.receive_some())
        except LOST as error:
            raise self._lost() from error
        finally:
            self._is_receiving = False
        if not data or self._closed:
            raise self._lost()
        return data

    async def _receive_more(self) -> bytes:
        """The next bytes of an unfinished frame, which may take some seconds, and a little more for
        each byte that comes."""
        started_s = trio.current_time()
        with trio.move_on_after(max(0.0, self._patience_s)) as scope:
            data = await self._tls.receive_some()
            waited_s = trio.current_time() - started_s
            earned_s = len(data) / LEAST_BYTES_PER_S
            self._patience_s = min(FRAME_PATIENCE_S, self._patience_s - waited_s + earned_s)
            return data
        if trio.current_time() - scope.deadline > ASLEEP_S:
            self._patience_s = ASLEEP_S  # this process stood still; bytes may be waiting
            return await self._receive_more()
        if self.is_tunnel:
            raise self._lost()  # the relay may be to blame
        raise ProtocolViolation(
            f"a frame that came more slowly than {LEAST_BYTES_PER_S:,} bytes a second"
        )

    def _lost(self) -> ConnectionLost:
        if self._closed:
            return ConnectionLost("this end was closed")
        return ConnectionLost("the connection broke, or the other end closed")

    def penalize(self) -> None:
        """Let the source of the other end connect less often for a while, if it dialled us."""
        if self._source is not None:
            self._endpoint.admission.penalize(self._source, trio.current_time())

    async def aclose(self) -> None:
        """Close the connection. Frames sent before arrive first, if the other end reads them
        soon."""
        if self._closed:
            await trio.lowlevel.checkpoint()
            return
        self._closed = True
        try:
            if not self._is_receiving:  # else its closed socket has to wake the reader
                with trio.move_on_after(LINGER_S), suppress(*LOST, trio.BusyResourceError):
                    await self._tls.hang_up()
        finally:
            self._endpoint.forget(self)
            self._tls.close()


def _pieces(frames: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """The frames in pieces of `PIECE_BYTES`, or one frame more."""
    piece: list[bytes] = []
    size = 0
    for frame in frames:
        piece.append(frame)
        size += len(frame)
        if size >= PIECE_BYTES:
            yield piece
            piece, size = [], 0
    if piece:
        yield piece


async def _say(tls: TlsStream, *frames: bytes) -> None:
    """Send frames of a handshake."""
    if not tls.send_now(framed(frames)):
        await tls.flush()


async def _next_frame(tls: TlsStream, reader: FrameReader) -> bytes:
    """The next frame of a handshake; what follows it stays in the reader."""
    while (frame := reader.next_frame()) is None:
        data = await tls.receive_some()
        if not data:
            raise ConnectionLost("it hung up during the handshake")
        reader.feed(data)
    return frame


def _dialable(address: Address) -> HostPort:
    try:
        where = parse(address.decode())
    except (UsageError, UnicodeDecodeError) as error:
        raise Unreachable(f"nobody can be dialled at {address!r}: {error}") from error
    # Linux takes a wildcard for the loopback address; elsewhere it is an error.
    return HostPort("localhost", where.port) if where.is_wildcard else where


def _host_of(stream: trio.SocketStream) -> str:
    """The host from which a connection comes; it may be closed already."""
    try:
        return str(stream.socket.getpeername()[0])
    except OSError:
        return "a host that has hung up"


def _reason(error: BaseException) -> str:
    """The innermost reason of a failed connection, in words."""
    while error.__cause__ is not None:
        error = error.__cause__
    if isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return getattr(error, "strerror", None) or str(error) or type(error).__name__
