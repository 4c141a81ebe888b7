"""From the peer's thread to many readers in the server's: every message is made once for all.

    peer's thread                       server's thread
    Subject.run --tell, in order--> Channel --> Reader, Reader, Reader ...

A channel begins with its first reader, and ends some time after the last, so that a page which is
loaded again finds it. A new reader gets a whole message first, then every one that follows. A
reader that is too far behind is let go, and nobody waits for it.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Callable, Hashable
from concurrent.futures import CancelledError, Future
from contextlib import asynccontextmanager, suppress

from anyio.from_thread import BlockingPortal

from gossipbook.errors import SubscriberLagged
from gossipbook.peer.peer import Peer
from gossipbook.services.json_fields import Fields
from gossipbook.services.web.subjects import MarketSubject, PeerSubject, Subject

MOST_BEHIND = 256
"""Messages that a reader may leave unread: some ten seconds of a busy market."""
LINGER_S = 15.0

log = logging.getLogger("gossipbook.web")


class Reader:
    """One client's messages that wait to be sent. The peer's state precedes all others."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[str | None] = asyncio.Queue(MOST_BEHIND)
        self.is_lost = asyncio.Event()
        """Set if it was too far behind."""
        self._first: str | None = None
        self._has_begun = asyncio.Event()

    def begin(self, text: str) -> None:
        """Set the first message. Those of markets may have come earlier, from other tasks."""
        self._first = text
        self._has_begun.set()

    def give(self, text: str) -> None:
        if self._queue.full():
            self.is_lost.set()
        if not self.is_lost.is_set():
            self._queue.put_nowait(text)

    def end(self) -> None:
        """End the iteration after what waits."""
        self._has_begun.set()
        if self._queue.full():
            self.is_lost.set()
        else:
            self._queue.put_nowait(None)

    async def messages(self) -> AsyncIterator[list[str]]:
        """All that waits, whenever there is something."""
        await self._has_begun.wait()
        if self._first is None:
            return
        yield [self._first]
        while True:
            ready = [await self._queue.get()]
            while not self._queue.empty():
                ready.append(self._queue.get_nowait())
            texts = [text for text in ready if text is not None]
            if texts:
                yield texts
            if len(texts) < len(ready):
                return


class Channel:
    """The readers of one subject."""

    def __init__(self, subject: Subject) -> None:
        self.subject = subject
        self.users = 0
        self.has_begun = asyncio.Event()
        self.running: Future[None] | None = None
        self._newcomers: dict[Reader, None] = {}
        self._readers: dict[Reader, None] = {}
        self._has_ended = False

    def take(self, message: Fields | None, is_whole: bool) -> None:
        """Give a message to all readers. A whole one is for newcomers, who follow from now on."""
        if message is None:
            return
        readers = self._newcomers if is_whole else self._readers
        if readers:
            text = json.dumps(message, separators=(",", ":"))
            for reader in readers:
                if is_whole and isinstance(self.subject, PeerSubject):
                    reader.begin(text)
                else:
                    reader.give(text)
        if is_whole:
            self.has_begun.set()
            self._readers |= self._newcomers
            self._newcomers = {}

    def join(self, reader: Reader, portal: BlockingPortal) -> None:
        """Let a reader follow. Its first message is a whole one, the same for all newcomers."""
        is_coming = bool(self._newcomers) or not self.has_begun.is_set()
        self._newcomers[reader] = None
        if self._has_ended:
            reader.end()
        elif not is_coming:
            portal.start_task_soon(self.subject.tell_all)

    def leave(self, reader: Reader) -> None:
        self._newcomers.pop(reader, None)
        self._readers.pop(reader, None)

    def end(self) -> None:
        self._has_ended = True
        self.has_begun.set()
        for reader in [*self._newcomers, *self._readers]:
            reader.end()


class Channels:
    """All channels of one server, by what they are about."""

    def __init__(self, peer: Peer, portal: BlockingPortal) -> None:
        self._peer = peer
        self._portal = portal
        self._channels: dict[Hashable, Channel] = {}
        self._is_closed = False

    @asynccontextmanager
    async def about(self, *key: str) -> AsyncIterator[Channel]:
        """The channel of the peer, or of a market and a length of candles. It is there for the
        length of the block."""
        channel = self._channels.get(key)
        if channel is None:
            subject = MarketSubject(self._peer, *key) if key else PeerSubject(self._peer)
            channel = self._channels[key] = Channel(subject)
            if self._is_closed:
                self._drop(key, channel)
            else:
                self._begin(key, channel)
        channel.users += 1
        try:
            yield channel
        finally:
            channel.users -= 1
            if not channel.users:
                asyncio.get_running_loop().call_later(LINGER_S, self._end_if_unused, key, channel)

    def _begin(self, key: Hashable, channel: Channel) -> None:
        loop = asyncio.get_running_loop()

        def in_loop(function: Callable[..., object], *arguments: object) -> None:
            with suppress(RuntimeError):  # the loop has ended, and all readers with it
                loop.call_soon_threadsafe(function, *arguments)

        def tell(message: Fields | None, is_whole: bool) -> None:
            in_loop(channel.take, message, is_whole)

        def ended(running: Future[None]) -> None:
            try:
                running.result()
            except CancelledError:
                pass
            except SubscriberLagged:
                log.warning("the feed of %s was too slow, and begins anew", key or "the peer")
            except Exception:
                log.exception("the feed of %s has failed", key or "the peer")
            in_loop(self._drop, key, channel)

        channel.running = self._portal.start_task_soon(channel.subject.run, tell)
        channel.running.add_done_callback(ended)

    def _end_if_unused(self, key: Hashable, channel: Channel) -> None:
        if not channel.users:
            self._drop(key, channel)

    def _drop(self, key: Hashable, channel: Channel) -> None:
        """Let the readers go; those that come now get a new channel."""
        if self._channels.get(key) is channel:
            del self._channels[key]
        channel.end()
        if channel.running is not None:
            channel.running.cancel()

    def close(self) -> None:
        """End all channels, and those that are asked for later."""
        self._is_closed = True
        for key, channel in list(self._channels.items()):
            self._drop(key, channel)
