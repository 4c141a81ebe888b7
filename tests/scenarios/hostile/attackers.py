"""Attackers for tests of a live peer: raw TLS connections, and floods built on them.

``tls_connection`` leaves each step of the handshake to the caller, and ``authenticated_connection``
completes it. ``serving`` and ``relaying`` provide addresses for a peer to dial. A flood runs at
full speed until it is cancelled. Attackers have only their own keys and sockets, the frames that
they receive, and the library.
"""

import itertools
import socket
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from secrets import token_bytes

import trio

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Placement, encode_payload
from gossipbook.errors import ConnectionLost
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.outbox import Message
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId, encode_run, sign_entry
from gossipbook.peer.connections import FRAME_PREFIX
from gossipbook.transport.certificate import dialler_context, listener_context
from gossipbook.transport.framing import FrameReader, framed
from gossipbook.transport.handshake import DIALLER, NONCE_BYTES, Hello, Transcript, encode_proof
from gossipbook.transport.tls import MAX_FRAME_BYTES

BROKEN = (trio.BrokenResourceError, trio.ClosedResourceError, OSError, ssl.SSLError)
"""The errors that a connection raises after the remote end has closed it."""

RECEIVE_BYTES = 65_536
RUN_ENTRIES = 64
"""The number of consecutive entries that a flood sends in one message."""
PAUSE_S = 0.05
"""The delay before an attacker reconnects after the peer has closed the connection."""


@dataclass(frozen=True)
class Target:
    """The peer under attack, and the attacker's key."""

    address: str
    genesis: gb.Genesis
    keypair: gb.Keypair

    def under(self, keypair: gb.Keypair) -> Target:
        """Return the same target with another attacker key."""
        return Target(self.address, self.genesis, keypair)

    async def reach(self, source: str = "127.0.0.1") -> trio.SocketStream:
        """Open a TCP connection from the loopback address ``source``."""
        host, _, port = self.address.rpartition(":")
        sock = trio.socket.socket()
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            await sock.bind((source, 0))
            await sock.connect((host, int(port)))
        except BaseException:
            sock.close()
            raise
        return trio.SocketStream(sock)


async def read_until_closed(stream: trio.abc.ReceiveStream) -> bytes:
    """Read until the remote end closes the connection, and return the bytes received."""
    received = bytearray()
    with suppress(*BROKEN):
        while data := await stream.receive_some(RECEIVE_BYTES):
            received += data
    return bytes(received)


class Attacker:
    """A TLS connection to a peer that can send arbitrary frames."""

    def __init__(self, stream: trio.SSLStream[trio.SocketStream], target: Target) -> None:
        self.stream = stream
        self.target = target
        self.hello = hello_of(target)
        """The hello frame to send. Tests may replace it before the handshake."""
        self.answer = b""
        """The frame of the peer's hello."""
        self._reader = FrameReader(MAX_FRAME_BYTES)

    async def send(self, *messages: Message | bytes) -> None:
        """Send messages or raw frames. Raises one of ``BROKEN`` if the peer has disconnected."""
        frames = [
            message if isinstance(message, bytes) else FRAME_PREFIX + encode_message(message)
            for message in messages
        ]
        await self.stream.send_all(framed(frames))

    async def receive(self) -> bytes:
        """Return the next frame. Raises ConnectionLost if the peer has disconnected."""
        while (frame := self._reader.next_frame()) is None:
            data = b""
            with suppress(*BROKEN):
                data = await self.stream.receive_some(RECEIVE_BYTES)
            if not data:
                raise ConnectionLost("the peer closed the connection")
            self._reader.feed(data)
        return frame

    async def exchange_hellos(self) -> bytes:
        """Send the hello, receive the peer's hello, and return the peer's proof frame."""
        await self.send(self.hello)
        self.answer = await self.receive()
        return await self.receive()

    def proof(self, role: bytes = DIALLER) -> bytes:
        """Return the proof frame for the current handshake transcript."""
        certificate = self.stream.getpeercert(binary_form=True)
        transcript = Transcript(certificate, self.hello, self.answer)
        return encode_proof(transcript.prove(role, self.target.keypair))

    async def prove(self) -> None:
        """Complete the handshake, as an honest dialler does."""
        await self.exchange_hellos()
        await self.send(self.proof())


def hello_of(target: Target) -> bytes:
    """Return a valid hello frame."""
    return Hello(
        target.genesis.network_id, target.keypair.peer_id, token_bytes(NONCE_BYTES)
    ).encode()


@asynccontextmanager
async def tls_connection(
    target: Target, *, source: str = "127.0.0.1", context: ssl.SSLContext | None = None
) -> AsyncIterator[Attacker]:
    """Open a TLS connection without sending any frame. Raises one of ``BROKEN``."""
    stream = await target.reach(source)
    try:
        tls = trio.SSLStream(stream, context or dialler_context())
        await tls.do_handshake()
        yield Attacker(tls, target)
    finally:
        await trio.aclose_forcefully(stream)


@asynccontextmanager
async def authenticated_connection(
    target: Target, *, source: str = "127.0.0.1"
) -> AsyncIterator[Attacker]:
    """Open a connection, and authenticate with the attacker's key."""
    async with tls_connection(target, source=source) as attacker:
        await attacker.prove()
        yield attacker


@asynccontextmanager
async def serving(
    serve: Callable[[trio.abc.Stream], Awaitable[object]], *, tls: bool = True
) -> AsyncIterator[str]:
    """Listen at a new address, and yield that address. ``serve`` handles each connection. If
    ``tls`` is true, the TLS handshake runs first.
    """
    context = listener_context().context

    async def answer(stream: trio.SocketStream) -> None:
        with suppress(*BROKEN, ConnectionLost):
            if tls:
                stream = trio.SSLStream(stream, context, server_side=True)
                await stream.do_handshake()
            await serve(stream)

    async with trio.open_nursery() as nursery:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(partial(trio.serve_listeners, answer, [listener]))
        yield f"127.0.0.1:{listener.socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def relaying(target: Target) -> AsyncIterator[str]:
    """Yield the address of a man in the middle, which terminates TLS with its own certificate and
    forwards all data to and from the target.
    """

    async def serve(near: trio.abc.Stream) -> None:
        async with tls_connection(target) as far, trio.open_nursery() as nursery:
            nursery.start_soon(forward, near, far.stream, nursery.cancel_scope)
            await forward(far.stream, near, nursery.cancel_scope)

    async def forward(
        source: trio.abc.ReceiveStream, sink: trio.abc.SendStream, scope: trio.CancelScope
    ) -> None:
        with suppress(*BROKEN):
            while data := await source.receive_some(RECEIVE_BYTES):
                await sink.send_all(data)
        scope.cancel()

    async with serving(serve) as address:
        yield address


# ==================================================================== unauthenticated floods


async def connect_and_hang_up(target: Target, *, sources: int = 1) -> None:
    """Open TCP connections, and close them immediately."""

    async def visit(source: str) -> None:
        await trio.aclose_forcefully(await target.reach(source))

    await _repeat(visit, sources)


async def _repeat(visit: Callable[[str], Awaitable[None]], sources: int, each: int = 4) -> None:
    """Call ``visit`` in a loop from ``sources`` loopback addresses, with ``each`` tasks per
    address.
    """

    async def loop(source: str) -> None:
        while True:
            with suppress(*BROKEN, ConnectionLost):
                await visit(source)

    async with trio.open_nursery() as nursery:
        for number in range(sources):
            source = f"127.0.{number // 250}.{number % 250 + 1}"
            for _ in range(each):
                nursery.start_soon(loop, source)


# ==================================================================== authenticated floods


async def forge_as_strangers(target: Target, *, sources: int = 1) -> None:
    """Send entries with forged signatures, reconnecting with a new key after each disconnect."""

    async def visit(source: str) -> None:
        await flood(target, _forged(target, 1_000), new_keys=True, source=source)

    await _repeat(visit, sources)


async def forge_as_member(target: Target) -> None:
    """Send forged entries under one key, in batches small enough for the peer to verify inline."""
    await flood(target, _forged(target, 8))


async def write_entries(target: Target, *, commands: int = 1) -> None:
    """Send valid entries as fast as the member can sign them."""
    author, count = Author(target, commands), max(1, RUN_ENTRIES // commands)
    await flood(target, (News((author.run(count),)) for _ in itertools.count()))


async def flood(
    target: Target,
    messages: Iterable[Message | bytes],
    *,
    new_keys: bool = False,
    source: str = "127.0.0.1",
) -> None:
    """Send endless ``messages``, reconnecting whenever the peer disconnects."""
    messages = iter(messages)
    while True:
        under = target.under(gb.Keypair.generate()) if new_keys else target
        try:
            async with (
                authenticated_connection(under, source=source) as attacker,
                trio.open_nursery() as nursery,
            ):
                nursery.start_soon(read_until_closed, attacker.stream)
                while True:
                    await attacker.send(next(messages))
                    await trio.lowlevel.checkpoint()
        except* (*BROKEN, ConnectionLost):
            pass
        await trio.sleep(PAUSE_S)


class Author:
    """A signer of consecutive valid entries with the current time."""

    def __init__(self, target: Target, commands: int = 1) -> None:
        self._target = target
        self._commands = commands
        self._head = NO_ENTRY
        self._seq = 0
        self._hlc = 0

    def write(self) -> Entry:
        """Sign the next entry, with orders that match earlier ones about half of the time."""
        orders = [
            Placement(
                0,
                (BUY, SELL)[(self._seq + at) % 2],
                price=1_000 + (at * 7) % 19,
                quantity=1 + at % 9,
                order_type=GTC,
            )
            for at in range(self._commands)
        ]
        self._hlc = max(self._hlc + 1, hlc_at(int(time.time() * 1000)))
        entry = sign_entry(
            self._target.keypair,
            network_id=self._target.genesis.network_id,
            seq=self._seq,
            prev=self._head,
            hlc=self._hlc,
            payload=encode_payload(orders),
        )
        self._head, self._seq = entry.id, self._seq + 1
        return entry

    def run(self, count: int) -> bytes:
        """Sign the next ``count`` entries, and return them encoded as one batch."""
        return encode_run([self.write() for _ in range(count)])


def _forged(target: Target, count: int) -> Iterator[Message]:
    """Yield endless ``News`` messages with forged signatures, and different entry ids each time."""
    author = Author(target)
    entries = [author.write() for _ in range(count)]
    for number in itertools.count(1):
        mark = number.to_bytes(8, "big") * 8
        for entry in entries:
            entry.signature = mark
        # Another first `prev` gives all entries of the run other ids.
        entries[0].seq, entries[0].prev = 1, EntryId(mark[:32])
        yield News((encode_run(entries),))
