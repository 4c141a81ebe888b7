"""Fan-out of stream messages from the peer's thread to readers. Each message is serialized only
once.

    peer's thread                       server's thread
    Subject.run --publish, in order--> Channel --> Reader, Reader, Reader ...

A channel opens when its first reader joins. It stays open for a while after the last reader leaves,
so that a reloaded page can reuse it. A new reader receives a snapshot, then every later message. A
reader that lags too far is disconnected, so it never applies backpressure.

A client can make up any number of a family's symbols, so ``MAX_SYMBOLS`` bounds their channels.
"""

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Callable, Hashable, Iterator, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import islice
from typing import NamedTuple

from anyio.from_thread import BlockingPortal
from starlette.exceptions import HTTPException

from gossipbook.errors import SubscriberLagged, UsageError
from gossipbook.peer.peer import Peer
from gossipbook.services.json_fields import Fields
from gossipbook.services.web.subjects import MarketSubject, PeerSubject, Subject

MAX_QUEUED = 256
"""The capacity of a reader's queue, in messages: about ten seconds of a busy market."""
QUEUED_PER_MARKET = 4
"""The additional capacity for each market after the first. One seal can change all markets."""
SNAPSHOTS_AHEAD = 16
"""The maximum number of first snapshots that are prepared for a reader and not yet sent."""
BATCH_BYTES = 65_536
"""A batch of messages ends at this size, because it is copied for each reader."""
LINGER_S = 15.0
MAX_SYMBOLS = 1_024
"""How many markets of families all streams together may follow. It is also the number of channels
above which an unused one ends at once.
"""
POLL_S = 0.25
MAX_POLLS_PER_S = 200
"""The limit for all channels together, so that a thousand idle markets do not occupy the peer."""

log = logging.getLogger("gossipbook.web")


class _Message(NamedTuple):
    text: str
    is_first_snapshot: bool


class Reader:
    """The queue of stream messages for one client. The peer's status is always delivered first.

    Each of the ``joins`` adds the reader to one market's channel. They are called as the client
    reads, so the snapshots of many markets arrive at the client's own pace.
    """

    def __init__(self, joins: Sequence[Callable[[Reader], None]] = ()) -> None:
        capacity = MAX_QUEUED + QUEUED_PER_MARKET * max(0, len(joins) - 1)
        self._queue: asyncio.Queue[_Message | None] = asyncio.Queue(capacity)
        self.has_lagged = asyncio.Event()
        """Set when the queue overflows."""
        self._first: str | None = None
        self._has_started = asyncio.Event()
        self._joins = iter(joins)

    def begin(self, text: str) -> None:
        """Set the peer status message, which is delivered before any queued market messages."""
        self._first = text
        self._has_started.set()

    def enqueue(self, text: str, *, is_first_snapshot: bool = False) -> None:
        if self._queue.full():
            self.has_lagged.set()
        if not self.has_lagged.is_set():
            self._queue.put_nowait(_Message(text, is_first_snapshot))

    def end(self) -> None:
        """End the stream once the queued messages have been delivered."""
        self._has_started.set()
        self._joins = iter(())
        if self._queue.full():
            self.has_lagged.set()
        else:
            self._queue.put_nowait(None)

    async def messages(self) -> AsyncIterator[list[str]]:
        """Yield the queued messages in batches, as they become available."""
        self._join_markets(SNAPSHOTS_AHEAD)
        await self._has_started.wait()
        if self._first is None:
            return
        yield [self._first]
        while True:
            batch, is_last = await self._next_batch()
            if batch:
                yield [message.text for message in batch]
            if is_last:
                return
            self._join_markets(sum(message.is_first_snapshot for message in batch))

    async def _next_batch(self) -> tuple[list[_Message], bool]:
        """Wait for messages. Return them, and whether the stream ends after them."""
        batch, size_bytes = [], 0
        while (message := await self._queue.get()) is not None:
            batch.append(message)
            size_bytes += len(message.text)
            if self._queue.empty() or size_bytes >= BATCH_BYTES:
                return batch, False
        return batch, True

    def _join_markets(self, count: int) -> None:
        for join in islice(self._joins, count):
            join(self)


class Channel:
    """The readers of one source of stream messages: the peer's status, or one market."""

    def __init__(self, subject: Subject) -> None:
        self.subject = subject
        self.users = 0
        self.has_started = asyncio.Event()
        self.task: Future[None] | None = None
        self._new_readers: dict[Reader, None] = {}
        self._readers: dict[Reader, None] = {}
        self._has_ended = False

    def publish(self, message: Fields, is_snapshot: bool) -> None:
        """Send a change message to the existing readers, or a snapshot to the new readers. After
        the snapshot, the new readers receive all changes too.
        """
        readers = self._new_readers if is_snapshot else self._readers
        if readers:
            text = json.dumps(message, separators=(",", ":"))
            for reader in readers:
                if is_snapshot and isinstance(self.subject, PeerSubject):
                    reader.begin(text)
                else:
                    reader.enqueue(text, is_first_snapshot=is_snapshot)
        if is_snapshot:
            self.has_started.set()
            self._readers |= self._new_readers
            self._new_readers = {}

    def join(self, reader: Reader, portal: BlockingPortal) -> None:
        """Add a reader to the channel. Its first message is a snapshot, which all new readers
        share.
        """
        is_snapshot_pending = bool(self._new_readers) or not self.has_started.is_set()
        self._new_readers[reader] = None
        if self._has_ended:
            reader.end()
        elif not is_snapshot_pending:
            portal.start_task_soon(self.subject.publish_snapshot)

    def leave(self, reader: Reader) -> None:
        self._new_readers.pop(reader, None)
        self._readers.pop(reader, None)

    def end(self) -> None:
        self._has_ended = True
        self.has_started.set()
        for reader in [*self._new_readers, *self._readers]:
            reader.end()


class Channels:
    """All fan-out channels of one web server: one for the peer's status, and one per market and
    candle interval.
    """

    def __init__(self, peer: Peer, portal: BlockingPortal) -> None:
        self._peer = peer
        self._portal = portal
        self._channels: dict[Hashable, Channel] = {}
        self._symbol_count = 0  # the markets of families that streams follow
        self._is_closed = False

    @contextmanager
    def follow(self, markets: Sequence[str], candle: str, *, unlisted: int) -> Iterator[Reader]:
        """Return a reader of the peer's status and these markets, for a ``with`` block. Of those,
        ``unlisted`` are in families. Raises UsageError and HTTPException if they are too many.
        """
        with self._counting(unlisted), ExitStack() as stack:

            def join(key: tuple[str, ...], reader: Reader) -> None:
                channel = stack.enter_context(self.open(*key))
                stack.callback(channel.leave, reader)
                channel.join(reader, self._portal)

            reader = Reader([partial(join, (market, candle)) for market in markets])
            join((), reader)
            yield reader

    @contextmanager
    def _counting(self, count: int) -> Iterator[None]:
        limit = f"all streams together can follow {MAX_SYMBOLS:,} markets of families"
        if count > MAX_SYMBOLS:
            raise UsageError(f"{limit}, not {count:,}; follow a family by its own symbol instead")
        if self._symbol_count + count > MAX_SYMBOLS:
            raise HTTPException(503, f"{limit}; close another stream, or try again later")
        self._symbol_count += count
        try:
            yield
        finally:
            self._symbol_count -= count

    @contextmanager
    def open(self, *key: str) -> Iterator[Channel]:
        """Keep the channel with this key open for the duration of a ``with`` block.

        The key is empty for the peer's status channel, or else a market and a candle interval.
        """
        channel = self._channels.get(key)
        if channel is None:
            channel = self._channels[key] = Channel(self._subject(key))
            if self._is_closed:
                self._drop(key, channel)
            else:
                self._start(key, channel)
        channel.users += 1
        try:
            yield channel
        finally:
            channel.users -= 1
            if len(self._channels) > MAX_SYMBOLS:
                self._end_if_unused(key, channel)
            elif not channel.users:
                asyncio.get_running_loop().call_later(LINGER_S, self._end_if_unused, key, channel)

    def _subject(self, key: tuple[str, ...]) -> Subject:
        if not key:
            return PeerSubject(self._peer)
        market, candle = key
        return MarketSubject(self._peer, market, candle, poll_s=self._poll_s)

    def _poll_s(self) -> float:
        return max(POLL_S, len(self._channels) / MAX_POLLS_PER_S)

    def _start(self, key: Hashable, channel: Channel) -> None:
        loop = asyncio.get_running_loop()

        def in_loop(function: Callable[..., object], *arguments: object) -> None:
            with suppress(RuntimeError):  # the loop is closed, so no readers are left
                loop.call_soon_threadsafe(function, *arguments)

        def publish(message: Fields | None, is_snapshot: bool) -> None:
            if message is not None:
                in_loop(channel.publish, message, is_snapshot)

        def on_done(running: Future[None]) -> None:
            try:
                running.result()
            except CancelledError:
                pass
            except SubscriberLagged:
                log.warning(
                    "the feed of %s fell behind its subscription, and will restart",
                    key or "the peer",
                )
            except Exception:
                log.exception("the feed of %s has failed", key or "the peer")
            in_loop(self._drop, key, channel)

        channel.task = self._portal.start_task_soon(channel.subject.run, publish)
        channel.task.add_done_callback(on_done)

    def _end_if_unused(self, key: Hashable, channel: Channel) -> None:
        if not channel.users:
            self._drop(key, channel)

    def _drop(self, key: Hashable, channel: Channel) -> None:
        """Close a channel and end its readers. Later readers get a new channel."""
        if self._channels.get(key) is channel:
            del self._channels[key]
        channel.end()
        if channel.task is not None:
            channel.task.cancel()

    def close(self) -> None:
        """Close all channels, including any that are opened later."""
        self._is_closed = True
        for key, channel in list(self._channels.items()):
            self._drop(key, channel)
