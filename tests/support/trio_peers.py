"""Trio peers for tests: connected peers, and raw connections that exchange protocol frames."""

import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import trio
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook.errors import ConnectionLost
from gossipbook.finality.messages import decode_message, encode_message
from gossipbook.gossip.framework.outbox import Message
from gossipbook.peer import inspection
from gossipbook.peer.connections import FRAME_PREFIX
from gossipbook.peer.final.inspection import needs_rejoin
from gossipbook.transport.interface import Connection

POLL_S = 0.01


def keypair(number: int) -> gb.Keypair:
    """Return a deterministic keypair for this number. Like one that has just been generated, it
    may begin its first log, so that a test can name its entries.
    """
    return as_generated(gb.Keypair.from_seed(bytes([number]) * 32))


def as_generated(key: gb.Keypair) -> gb.Keypair:
    key._pen.add(os.getpid())
    return key


def as_unused(key: gb.Keypair) -> gb.Keypair:
    """Give a key the empty usage record of a generated one, so that its empty store is not lost."""
    key._networks = []
    return key


async def rejoin_when_asked(peer: gb.Peer) -> None:
    """Stand by as a witness's operator, and give the command `rejoin` once the peer names it."""
    with suppress(gb.GossipbookError):
        await inspection.wait_until(peer, lambda: needs_rejoin(peer))
        peer.rejoin()


async def rejoin_if_asked(peer: gb.Peer) -> None:
    """Wait until a peer has caught up, or else give the command `rejoin` once it names that."""
    await inspection.wait_until(peer, lambda: peer.caught_up or needs_rejoin(peer))
    if needs_rejoin(peer):
        peer.rejoin()


async def until(condition: Callable[[], bool], what: str, *, within_s: float = 30) -> None:
    """Poll until the condition holds. Raise AssertionError with ``what`` after ``within_s``."""
    with trio.move_on_after(within_s):
        while not condition():
            await trio.sleep(POLL_S)
        return
    raise AssertionError(f"not within {within_s} s: {what}")


def at_address(
    network: gb.MemoryNetwork,
    number: int,
    name: str,
    *dialled: str,
    genesis: gb.Genesis = GENESIS,
    **options: Any,
) -> AbstractAsyncContextManager[gb.Peer]:
    """Open a peer with ``keypair(number)`` at the address ``name``."""
    transport = network.transport(name)
    return gb.open_peer(genesis, keypair(number), transport=transport, bootstrap=dialled, **options)


@asynccontextmanager
async def linked_peers(
    count: int,
    *,
    genesis: gb.Genesis = GENESIS,
    network: gb.MemoryNetwork | None = None,
    seed: int = 0,
    stores: Sequence[gb.Store | Path | None] = (),
    alone: bool | None = True,
    **options: Any,
) -> AsyncIterator[list[gb.Peer]]:
    """Open a full mesh of peers "0", "1", ... with ``keypair(1)``, ``keypair(2)``, ...

    The first peers use the given ``stores``.
    """
    network = network or gb.MemoryNetwork(seed=seed)
    peers: list[gb.Peer] = []
    async with AsyncExitStack() as stack:
        for index in range(count):
            opened = at_address(
                network,
                index + 1,
                str(index),
                *map(str, range(index)),
                genesis=genesis,
                store=stores[index] if index < len(stores) else None,
                seed=seed * 100 + index,
                alone=alone,
                **options,
            )
            peers.append(await stack.enter_async_context(opened))
        await until(lambda: all_linked(peers), "all peers are linked to each other")
        yield peers


@dataclass(eq=False)
class _PeerTask:
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    closing: trio.Event = field(default_factory=trio.Event)
    ended: trio.Event = field(default_factory=trio.Event)


class PeerTasks:
    """Peers that each run in their own task, so that they can be stopped individually."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.running: dict[str, gb.Peer] = {}
        self._nursery = nursery
        self._tasks: dict[str, _PeerTask] = {}

    async def begin(self, name: str, opening: AbstractAsyncContextManager[gb.Peer]) -> gb.Peer:
        """Open a peer, and run it until it is closed or crashed."""
        peer: gb.Peer = await self._nursery.start(self._run_peer, name, opening)
        return peer

    async def close(self, name: str) -> None:
        """Close the peer gracefully."""
        self._tasks[name].closing.set()
        await self._tasks[name].ended.wait()

    async def crash(self, name: str) -> None:
        """Cancel the peer without a last message."""
        self.running[name]._driver.cut_off()
        self._tasks[name].scope.cancel()
        await self._tasks[name].ended.wait()

    async def _run_peer(
        self,
        name: str,
        opening: AbstractAsyncContextManager[gb.Peer],
        task_status: trio.TaskStatus[gb.Peer],
    ) -> None:
        task = self._tasks[name] = _PeerTask()
        try:
            with task.scope:
                async with opening as peer:
                    self.running[name] = peer
                    task_status.started(peer)
                    await task.closing.wait()
        finally:
            self.running.pop(name, None)
            task.ended.set()


async def drain_events(events: gb.Subscription[gb.PeerEvent], kind: type = object) -> list[Any]:
    """Drain the subscription's queued events, and return those of this kind."""
    matching: list[Any] = []
    with trio.move_on_after(POLL_S / 10):
        async for event in events:
            matching += [event] if isinstance(event, kind) else []
    return matching


def all_linked(peers: list[gb.Peer]) -> bool:
    return all(len(peer.peers()) >= len(peers) - 1 and peer.caught_up for peer in peers)


@dataclass(eq=False)
class RawConnection:
    """The test's end of a raw connection to a peer. It records all received messages."""

    connection: Connection
    received: list[Message] = field(default_factory=list)
    hung_up: bool = False
    """Whether the peer has closed the connection."""

    async def send(self, *messages: Message | bytes) -> None:
        """Send messages, which may be encoded already."""
        frames = [item if isinstance(item, bytes) else encode_message(item) for item in messages]
        await self.connection.send([FRAME_PREFIX + frame for frame in frames])

    def received_of(self, kind: type[Message]) -> list[Any]:
        return [message for message in self.received if isinstance(message, kind)]

    async def _listen(self) -> None:
        try:
            while True:
                for frame in await self.connection.receive():
                    self.received.append(decode_message(frame[1:], max_size=len(frame)))
        except ConnectionLost:
            self.hung_up = True


@asynccontextmanager
async def raw_connection(
    network: gb.MemoryNetwork,
    number: int,
    *,
    dial: str,
    genesis: gb.Genesis = GENESIS,
    listens: bool = True,
) -> AsyncIterator[RawConnection]:
    """Open a raw connection with ``keypair(number)`` to the peer at ``dial``.

    With ``listens=False``, nothing is read from the connection.
    """
    async with network.transport(f"stranger {number}").open(genesis, keypair(number)) as endpoint:
        remote = RawConnection(await endpoint.dial(dial.encode(), None))
        async with trio.open_nursery() as nursery:
            if listens:
                nursery.start_soon(remote._listen)
            yield remote
            nursery.cancel_scope.cancel()
