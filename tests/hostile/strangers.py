"""Strangers at a live peer: TLS connections on which anything can be said, and floods of them.

``knocking`` leaves the handshake to the caller, step by step; ``intruding`` has gone through it.
``answering`` and ``relaying`` give addresses that a peer can dial. A flood goes on until it is
cancelled, as fast as it can. Strangers have their own keys and sockets, the frames that they heard,
and the library. Tests and ``bench/worlds/attacked.py`` share this file.
"""

from __future__ import annotations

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
from gossipbook.book.payload import BUY, MAX_COMMANDS, SELL, Placement, encode_payload
from gossipbook.encoding import encode
from gossipbook.errors import ConnectionLost
from gossipbook.gossip.decoding import MAX_HEADS
from gossipbook.gossip.forks import MAX_IDS
from gossipbook.gossip.peering import MAX_PEERS
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId, encode_run, sign_entry
from gossipbook.log.frontier import Head
from gossipbook.protocol.messages import (
    AllHeads,
    Compare,
    GetEntries,
    GetHeads,
    GetIds,
    Message,
    News,
    Peers,
    Ping,
    encode_message,
)
from gossipbook.transport.certificate import dialler_context, listener_context
from gossipbook.transport.framing import FrameReader, framed
from gossipbook.transport.handshake import DIALLER, NONCE_BYTES, Hello, Transcript, encode_proof
from gossipbook.transport.tls import MAX_FRAME_BYTES

BROKEN = (trio.BrokenResourceError, trio.ClosedResourceError, OSError, ssl.SSLError)
"""The errors of a connection whose other end has hung up."""

RECEIVE_BYTES = 65_536
RUN_ENTRIES = 64
"""The entries in one run of a flood."""
PAUSE_S = 0.05
"""The time until a stranger comes back after the peer has hung up."""


@dataclass(frozen=True)
class Target:
    """A peer, and the key of the stranger that speaks to it."""

    address: str
    genesis: gb.Genesis
    keypair: gb.Keypair

    def under(self, keypair: gb.Keypair) -> Target:
        """The same peer, for a stranger with another key."""
        return Target(self.address, self.genesis, keypair)

    async def reach(self, source: str = "127.0.0.1") -> trio.SocketStream:
        """A TCP connection from this loopback address."""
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


async def hung_up(stream: trio.abc.ReceiveStream) -> bytes:
    """All bytes that the other end still sends before it hangs up."""
    said = bytearray()
    with suppress(*BROKEN):
        while data := await stream.receive_some(RECEIVE_BYTES):
            said += data
    return bytes(said)


class Stranger:
    """A TLS connection to a peer, on which anything can be said."""

    def __init__(self, stream: trio.SSLStream[trio.SocketStream], target: Target) -> None:
        self.stream = stream
        self.target = target
        self.hello = hello_of(target)
        """The frame that ``say_hello`` says; tests change it before."""
        self.answer = b""
        """The frame of the peer's hello."""
        self._reader = FrameReader(MAX_FRAME_BYTES)

    async def say(self, *words: Message | bytes) -> None:
        """Send messages, or frames. Raises one of ``BROKEN`` once the peer has hung up."""
        frames = [word if isinstance(word, bytes) else encode_message(word) for word in words]
        await self.stream.send_all(framed(frames))

    async def hear(self) -> bytes:
        """The next frame. Raises ConnectionLost."""
        while (frame := self._reader.next_frame()) is None:
            data = b""
            with suppress(*BROKEN):
                data = await self.stream.receive_some(RECEIVE_BYTES)
            if not data:
                raise ConnectionLost("it hung up")
            self._reader.feed(data)
        return frame

    async def say_hello(self) -> bytes:
        """Say hello, hear the answer, and return the frame with the peer's proof."""
        await self.say(self.hello)
        self.answer = await self.hear()
        return await self.hear()

    def proof(self, role: bytes = DIALLER) -> bytes:
        """The frame with the signature that is due now."""
        certificate = self.stream.getpeercert(binary_form=True)
        transcript = Transcript(certificate, self.hello, self.answer)
        return encode_proof(transcript.prove(role, self.target.keypair))

    async def prove(self) -> None:
        """Go through the whole handshake, as an honest dialler does."""
        await self.say_hello()
        await self.say(self.proof())


def hello_of(target: Target) -> bytes:
    """The frame of a correct hello."""
    return Hello(
        target.genesis.network_id, target.keypair.peer_id, token_bytes(NONCE_BYTES)
    ).encode()


@asynccontextmanager
async def knocking(
    target: Target, *, source: str = "127.0.0.1", context: ssl.SSLContext | None = None
) -> AsyncIterator[Stranger]:
    """A connection on which nothing has been said yet. Raises one of ``BROKEN``."""
    stream = await target.reach(source)
    try:
        tls = trio.SSLStream(stream, context or dialler_context())
        await tls.do_handshake()
        yield Stranger(tls, target)
    finally:
        await trio.aclose_forcefully(stream)


@asynccontextmanager
async def intruding(target: Target, *, source: str = "127.0.0.1") -> AsyncIterator[Stranger]:
    """A connection on which the stranger has proven its own key."""
    async with knocking(target, source=source) as stranger:
        await stranger.prove()
        yield stranger


@asynccontextmanager
async def answering(
    serve: Callable[[trio.abc.Stream], Awaitable[object]], *, tls: bool = True
) -> AsyncIterator[str]:
    """An address at which ``serve`` answers each dialler, after the handshake of TLS or, with
    ``tls=False``, at once."""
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
    """An address with a certificate of its own, which passes everything on to the target and
    back."""

    async def serve(near: trio.abc.Stream) -> None:
        async with knocking(target) as far, trio.open_nursery() as nursery:
            nursery.start_soon(pass_on, near, far.stream, nursery.cancel_scope)
            await pass_on(far.stream, near, nursery.cancel_scope)

    async def pass_on(
        source: trio.abc.ReceiveStream, sink: trio.abc.SendStream, scope: trio.CancelScope
    ) -> None:
        with suppress(*BROKEN):
            while data := await source.receive_some(RECEIVE_BYTES):
                await sink.send_all(data)
        scope.cancel()

    async with answering(serve) as address:
        yield address


# ==================================================================== floods before the proof


async def connect_and_hang_up(target: Target, *, sources: int = 1) -> None:
    """TCP connections that say nothing and end at once."""

    async def visit(source: str) -> None:
        await trio.aclose_forcefully(await target.reach(source))

    await _come_back(visit, sources)


async def handshake_and_hang_up(target: Target, *, sources: int = 1) -> None:
    """TLS handshakes that nothing follows."""

    async def visit(source: str) -> None:
        async with knocking(target, source=source):
            pass

    await _come_back(visit, sources)


async def hello_and_hang_up(target: Target, *, sources: int = 1) -> None:
    """TLS handshakes and a good hello, so that the peer signs; and no proof."""

    async def visit(source: str) -> None:
        async with knocking(target, source=source) as stranger:
            await stranger.say_hello()

    await _come_back(visit, sources)


async def prove_and_hang_up(target: Target, *, sources: int = 1) -> None:
    """Whole handshakes of ever new keys, that become links for a moment."""

    async def visit(source: str) -> None:
        async with intruding(target.under(gb.Keypair.generate()), source=source):
            pass

    await _come_back(visit, sources)


async def stand_idle(target: Target, *, sources: int = 1, count: int = 1_000) -> None:
    """So many connections that say nothing and come back soon when they are closed."""

    async def visit(source: str) -> None:
        async with await target.reach(source) as stream:
            await hung_up(stream)
        await trio.sleep(PAUSE_S)

    await _come_back(visit, sources, count // sources)


async def _come_back(visit: Callable[[str], Awaitable[None]], sources: int, each: int = 4) -> None:
    """Pay visits without end, so many at a time from each of so many loopback addresses."""

    async def one(source: str) -> None:
        while True:
            with suppress(*BROKEN, ConnectionLost):
                await visit(source)

    async with trio.open_nursery() as nursery:
        for number in range(sources):
            source = f"127.0.{number // 250}.{number % 250 + 1}"
            for _ in range(each):
                nursery.start_soon(one, source)


# ==================================================================== floods after the proof


async def forge_as_strangers(target: Target, *, sources: int = 1) -> None:
    """Entries with forged signatures, by ever new keys, which come back when they are dropped."""

    async def visit(source: str) -> None:
        await talk(target, _forged(target, 1_000), new_keys=True, source=source)

    await _come_back(visit, sources)


async def forge_as_member(target: Target) -> None:
    """The same under one key, in runs so short that the peer checks them on the spot."""
    await talk(target, _forged(target, 8))


async def write_entries(target: Target, *, commands: int = 1) -> None:
    """Valid entries of this member, as fast as it can sign."""
    author, count = Author(target, commands), max(1, RUN_ENTRIES // commands)
    await talk(target, (News((author.run(count),)) for _ in itertools.count()))


async def say_known_entries(target: Target) -> None:
    """The same 4,096 valid entries over and over, cut into other runs each time."""
    author = Author(target)
    entries = [author.write() for _ in range(4_096)]

    def words() -> Iterator[Message]:
        for first in itertools.cycle(range(1, 64)):
            cuts = [0, *range(first, len(entries), RUN_ENTRIES), len(entries)]
            for start, end in itertools.pairwise(cuts):
                yield News((encode_run(entries[start:end]),))

    await talk(target, words())


async def say_junk(target: Target) -> None:
    """Frames of 256 KiB that decode and mean nothing, by ever new keys."""
    junk = encode([99, *[0] * (MAX_FRAME_BYTES - 16)])
    await talk(target, itertools.repeat(junk), new_keys=True)


async def claim_heads(target: Target) -> None:
    """Frontiers of 256 KiB with invented logs, in frames that are right."""

    def heads() -> Iterator[Head]:
        for _ in range(MAX_HEADS):
            yield Head(gb.PeerId(token_bytes(32)), 1, EntryId(token_bytes(32)))

    await talk(target, (AllHeads(tuple(heads())) for _ in itertools.count()))


async def claim_heads_as_news(target: Target) -> None:
    """One head, as often as a frame of news may hold heads; news may come in any number."""
    head = Head(target.keypair.peer_id, 1, EntryId(bytes(range(32))))
    await talk(target, itertools.repeat(encode_message(News((), (head,) * MAX_HEADS))))


async def ping(target: Target) -> None:
    """The smallest question that is answered, by the ten thousand."""
    await talk(target, itertools.repeat(encode_message(Ping(1, 1))), at_once=4_096)


async def ask_and_never_read(target: Target) -> None:
    """Questions with large answers, which are never read."""
    author, writer = target.keypair.peer_id, Author(target, MAX_COMMANDS)
    something = [News((writer.run(16),)) for _ in range(8)]  # that is worth asking for
    questions = [
        GetEntries(((author, 0, 1_024),) * 64),
        Compare(bytes(32), 0, 0, 0, 0, 0, ()),
        GetHeads(bytes(2_048)),
        GetIds(author, tuple(range(MAX_IDS))),
    ]
    await talk(target, itertools.chain(something, itertools.cycle(questions)), listens=False)


async def tell_false_addresses(target: Target) -> None:
    """Sixty-four peers that are not there, every few milliseconds."""
    with socket.socket() as closed:
        closed.bind(("", 0))  # it never listens: the system refuses all who dial this port
        port = closed.getsockname()[1]

        def words() -> Iterator[Message]:
            for number in itertools.cycle(range(250)):
                hosts = [b"127.9.%d.%d:%d" % (number, at, port) for at in range(MAX_PEERS)]
                yield Peers(tuple((gb.PeerId(token_bytes(32)), host) for host in hosts))

        await talk(target, words(), pause_s=0.003)


async def talk(
    target: Target,
    words: Iterable[Message | bytes],
    *,
    new_keys: bool = False,
    listens: bool = True,
    source: str = "127.0.0.1",
    at_once: int = 1,
    pause_s: float = 0,
) -> None:
    """Say these words; whenever the peer hangs up, come back and go on. ``listens``: whether the
    answers are read."""
    words = iter(words)
    while True:
        under = target.under(gb.Keypair.generate()) if new_keys else target
        try:
            async with intruding(under, source=source) as stranger, trio.open_nursery() as nursery:
                if listens:
                    nursery.start_soon(hung_up, stranger.stream)
                while True:
                    await stranger.say(*itertools.islice(words, at_once))
                    await trio.sleep(pause_s)
        except* (*BROKEN, ConnectionLost):
            pass
        await trio.sleep(PAUSE_S)


class Author:
    """Signs valid entries, one after the other, dated now."""

    def __init__(self, target: Target, commands: int = 1) -> None:
        self._target = target
        self._commands = commands
        self._head = NO_ENTRY
        self._seq = 0
        self._hlc = 0

    def write(self) -> Entry:
        """The next entry: orders that half of the time trade with those before."""
        orders = [
            Placement(0, (BUY, SELL)[(self._seq + at) % 2], 1_000 + (at * 7) % 19, 1 + at % 9, GTC)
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
        """The next entries, as a message carries them."""
        return encode_run([self.write() for _ in range(count)])


def _forged(target: Target, count: int) -> Iterator[Message]:
    """Endless news of entries that their author did not sign, each time other ones."""
    author = Author(target)
    entries = [author.write() for _ in range(count)]
    for number in itertools.count(1):
        mark = number.to_bytes(8, "big") * 8
        for entry in entries:
            entry.signature = mark
        # Another first `prev` gives all entries of the run other ids.
        entries[0].seq, entries[0].prev = 1, EntryId(mark[:32])
        yield News((encode_run(entries),))
