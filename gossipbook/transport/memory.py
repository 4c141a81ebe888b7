"""A network in one process: peers that reach each other without sockets, over links from a seed.

``MemoryNetwork`` hands out transports by address. Latency, loss, duplication, reordering and
bandwidth come from the ``LinkModel`` that the simulator uses, too, and a partition may cut a group
off. Time is trio's: under ``trio.testing.MockClock`` nothing sleeps for real, and no worker threads
are used, so autojump works.

Each direction of a connection is a pipe: a heap of frames by arrival time, which its reader
empties. The unread bytes are bounded; beyond the limit the sender waits. Closing travels like a
frame: it may be late, lost or cut off, as when a cable is pulled, and then the other end notices
only the silence.

A tunnel is two such connections to a relay, which copies the frames from one to the other.

    send --> LinkModel --> heap of (arrival, frame) --time comes--> receive
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from heapq import heappop, heappush
from math import inf
from typing import Protocol
from weakref import WeakSet

import trio

from gossipbook.errors import ConnectionLost, Unreachable, UsageError
from gossipbook.genesis import Genesis
from gossipbook.gossip.interface import MAX_ADDRESS_BYTES, Address, shown
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.randomness import SeededRandom
from gossipbook.transport.handshake import PROCESS_BYTES, Hello, check_hello
from gossipbook.transport.interface import Leg, admits_members
from gossipbook.transport.link_model import (
    NO_PARTITION,
    Chances,
    Link,
    LinkModel,
    Links,
    Partition,
    checked_links,
    link_between,
    trip_us,
)

UNREAD_LIMIT_BYTES = 4 * 1024 * 1024
"""The most that may be under way in one direction of a connection; beyond it the sender waits."""

ACCEPT_LIMIT = 64
"""Connections that may wait to be accepted; further dials are refused."""

CLOSE_BYTES = 40
"""The size of the message that closes a connection."""

INSTANT = Link(latency=(0, 0))


@dataclass(slots=True)
class NetworkCounters:
    """Counts of what happened on a memory network; tests assert with them that faults had an
    effect."""

    connections: int = 0
    messages: int = 0
    message_bytes: int = 0
    messages_lost: int = 0  # by the link model
    messages_cut: int = 0  # by a partition, or because the reader was gone


class Addressed(Protocol):
    """A peer or a transport that others dial at an address."""

    @property
    def address(self) -> str | None: ...


class MemoryNetwork:
    """Transports for peers in one process.

    - ``link``: the `Link` of every connection, or a function ``link(sender, receiver)`` of two
      addresses that returns one for this direction, always the same for the same two. Without it,
      messages take no time and none is lost.
    - ``seed``: decides the chances.

    Not for use from several threads or several trio runs.
    """

    def __init__(self, *, seed: int = 0, link: Links | None = None) -> None:
        self.link = INSTANT if link is None else checked_links(link)
        self.counters = NetworkCounters()
        self._chances = Chances(SeededRandom(seed))  # by sender and receiver
        self._endpoints: dict[Address, MemoryEndpoint] = {}
        self._partition = NO_PARTITION
        self._undialable: set[Address] = set()
        self._named_count = 0
        self._opened_count = 0
        self._pipes: WeakSet[_Pipe] = WeakSet()

    def __repr__(self) -> str:
        return f"<MemoryNetwork of {len(self._endpoints)} open transports, {self.link}>"

    def transport(self, address: str | None = None, *, dialable: bool = True) -> MemoryTransport:
        """A transport whose peer others dial at ``address``; by default "peer-0", then "peer-1" and
        so on. With ``dialable=False`` it is behind NAT: see ``set_dialable``."""
        if address is None:
            address = f"peer-{self._named_count}"
            self._named_count += 1
        transport = MemoryTransport(self, address)
        if not dialable:
            self.set_dialable(address, False)
        return transport

    def set_dialable(self, peer: str | Addressed, dialable: bool) -> None:
        """Put a peer behind NAT, or open its port. Behind NAT it can dial, but dials to it are
        never answered. Its open connections stay."""
        address = _address_of(peer).encode()
        if dialable:
            self._undialable.discard(address)
        else:
            self._undialable.add(address)

    def partition(
        self,
        group: Iterable[str | Addressed],
        *more: Iterable[str | Addressed],
        one_way: bool = False,
    ) -> None:
        """Cut the network into groups that do not hear each other; replaces the partition before. A
        group holds addresses, or peers or transports that have one.

        Peers in no group form one of their own: ``partition(["alice"])`` cuts her from all others.
        A peer in several groups is a bridge between them. ``one_way``: what the groups send is
        lost, what peers in no group send still reaches everybody.
        """
        groups = []
        for given in (group, *more):
            if isinstance(given, str) or not isinstance(given, Iterable):
                raise UsageError(f"partition({given!r}): give lists of addresses: [{given!r}]")
            groups.append(frozenset([_address_of(one).encode() for one in given]))
        self._partition = Partition(tuple(groups), one_way)

    def heal(self) -> None:
        """End the partition; without one, nothing happens."""
        self._partition = NO_PARTITION

    def set_link(self, link: Links) -> None:
        """Change the link of every connection, open ones included. A function gives it for each, as
        for ``MemoryNetwork(link=...)``."""
        self.link = checked_links(link)
        for pipe in self._pipes:
            pipe.model = pipe.model.successor(self._link(pipe.sender, pipe.receiver))

    def is_cut(self, sender: Address, receiver: Address) -> bool:
        """Whether the partition cuts ``receiver`` off from ``sender``."""
        return self._partition.cuts(sender, receiver)

    def _link(self, sender: Address, receiver: Address) -> Link:
        return link_between(self.link, shown(sender), shown(receiver))


class MemoryTransport:
    """One peer's transport on a ``MemoryNetwork``; made by ``MemoryNetwork.transport``."""

    def __init__(self, network: MemoryNetwork, address: str) -> None:
        self.network = network
        self.address = address
        self._encoded = self.parse_address(address)

    def __repr__(self) -> str:
        return f"<MemoryTransport {self.address!r}>"

    def parse_address(self, text: str) -> Address:
        """Any name as an address on this network. Raises UsageError if it is empty or too long."""
        if not isinstance(text, str) or not 1 <= len(text.encode()) <= MAX_ADDRESS_BYTES:
            raise UsageError(f"address {text!r}; give a name of 1 to {MAX_ADDRESS_BYTES} bytes")
        return text.encode()

    @asynccontextmanager
    async def open(self, genesis: Genesis, keypair: Keypair) -> AsyncIterator[MemoryEndpoint]:
        """Accept connections until the end of the block. Raises UsageError if the address is in
        use."""
        endpoints, address = self.network._endpoints, self._encoded
        if address in endpoints:
            raise UsageError(
                f"another peer is open at {self.address!r} on this network; give each its own "
                "transport, such as network.transport()"
            )
        endpoint = endpoints[address] = MemoryEndpoint(self.network, address, genesis, keypair)
        try:
            yield endpoint
        finally:
            del endpoints[address]
            endpoint.close()


class MemoryEndpoint:
    """An open ``MemoryTransport``."""

    def __init__(
        self, network: MemoryNetwork, address: Address, genesis: Genesis, keypair: Keypair
    ) -> None:
        self.address: Address = address
        self.admits = admits_members(genesis)
        self._network = network
        network._opened_count += 1
        self._process = network._opened_count.to_bytes(PROCESS_BYTES, "big")
        self._peer_id = keypair.peer_id
        self._genesis = genesis
        self._hello = Hello(genesis.network_id, self._peer_id, nonce=self._process)
        self._dialled, self._accepting = trio.open_memory_channel[MemoryConnection](ACCEPT_LIMIT)
        self._legs, self._accepting_legs = trio.open_memory_channel[_Leg](ACCEPT_LIMIT)
        self._connections: dict[MemoryConnection, None] = {}

    async def dial(self, address: Address, expected: PeerId | None) -> MemoryConnection:
        """Connect; takes about three trips, as TCP, TLS and two hellos do."""
        target = await self._reach(address)
        if target._dialled.statistics().current_buffer_used >= ACCEPT_LIMIT:
            raise Unreachable("too many connections wait to be accepted there")
        near, far = self._connect(target)
        target._dialled.send_nowait(far)
        return near

    async def _shake_hands(self, address: Address) -> None:
        network = self._network
        link = network._link(self.address, address)
        await trio.sleep(3 * trip_us(link, network._chances.of(self.address, address)) / 1e6)
        if network.is_cut(self.address, address) or network.is_cut(address, self.address):
            await trio.sleep_forever()  # as if every packet were lost

    async def _reach(self, address: Address) -> MemoryEndpoint:
        network = self._network
        await self._shake_hands(address)
        if address in network._undialable:
            await trio.sleep_forever()
        target = network._endpoints.get(address)
        if target is None:
            raise Unreachable(f"nobody listens at {shown(address)!r}")
        welcome = self.admits(target._hello.peer_id, dialled=True)
        check_hello(target._hello, self._genesis, is_welcome=welcome)
        welcome = target.admits(self._hello.peer_id, dialled=False)
        check_hello(self._hello, target._genesis, is_welcome=welcome)
        return target

    async def accept(self) -> MemoryConnection:
        """The next connection that another peer dialled."""
        return await self._accepting.receive()

    async def open_tunnel(
        self, address: Address, relay: PeerId, target: PeerId
    ) -> MemoryConnection:
        """Wait at the relay for ``target``. The handshake with it takes three trips on both
        hops."""
        there = await self._reach(address)
        if there._peer_id != relay or there._legs.statistics().current_buffer_used >= ACCEPT_LIMIT:
            raise Unreachable(f"{short(relay)} takes no tunnel at {shown(address)!r}")
        near, far = self._connect(there)
        leg = _Leg(self, far, target)
        there._legs.send_nowait(leg)
        try:
            await leg.decided.wait()
            if leg.other is None or leg.other.peer_id != target:
                raise Unreachable(f"{short(relay)} relays no tunnel to {short(target)}")
            await self._shake_hands(address)
            await leg.other.endpoint._shake_hands(address)
        except BaseException:
            near.close()
            raise
        near.peer_id, near.process, near.address = target, leg.other.endpoint._process, None
        return near

    async def accept_leg(self) -> Leg:
        """Return the next leg of a tunnel through this peer."""
        return await self._accepting_legs.receive()

    def close(self) -> None:
        """Close every connection."""
        for connection in list(self._connections):
            connection.close()

    def _connect(self, target: MemoryEndpoint) -> tuple[MemoryConnection, MemoryConnection]:
        network = self._network
        network.counters.connections += 1
        there = _Pipe(network, self.address, target.address)
        back = _Pipe(network, target.address, self.address)
        near = MemoryConnection(self, target._hello, target.address, there, back)
        return near, MemoryConnection(target, self._hello, self.address, back, there)


@dataclass(eq=False, repr=False)
class MemoryConnection:
    """One end of a connection between two endpoints."""

    _endpoint: MemoryEndpoint
    _theirs: Hello
    address: Address | None
    _outgoing: _Pipe
    _incoming: _Pipe
    _closed: bool = False

    def __post_init__(self) -> None:
        self._endpoint._connections[self] = None
        self.peer_id = self._theirs.peer_id
        self.process = self._theirs.process

    def __repr__(self) -> str:
        return f"<MemoryConnection to {short(self.peer_id)}>"

    def send_now(self, frames: Sequence[bytes]) -> bool:
        """Send frames without waiting, and return whether there is room for more."""
        if self._closed:
            return False
        for frame in frames:
            if not self._outgoing.put(frame):  # the other end has closed: a reset comes back
                self._incoming.end()
        return not self._outgoing.is_full

    async def send(self, frames: Sequence[bytes]) -> None:
        """Send frames; waits while too many bytes are under way."""
        await self._wait_for_room()
        for frame in frames:
            if not self.send_now([frame]):
                await self._wait_for_room()

    async def _wait_for_room(self) -> None:
        await trio.lowlevel.checkpoint()
        while not self._closed and self._outgoing.is_full:
            await self._outgoing.writers.park()
        if self._closed:
            raise ConnectionLost("this end was closed")

    async def receive(self) -> Sequence[bytes]:
        """The frames that have arrived."""
        frames = await self._incoming.take()
        if self._closed or not frames:
            raise ConnectionLost("this end was closed" if self._closed else "the other end closed")
        return frames

    def penalize(self) -> None:
        """Do nothing: in one process any peer may connect as often as it likes."""

    async def aclose(self) -> None:
        """Close both directions."""
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Close both directions, at once; what was sent before still travels."""
        if not self._closed:
            self._closed = True
            self._endpoint._connections.pop(self, None)
            self._outgoing.end()
            self._outgoing.writers.unpark_all()
            self._incoming.abandon()


class _Leg:
    """One half of a tunnel: ``connection`` is the relay's end of it."""

    def __init__(
        self, endpoint: MemoryEndpoint, connection: MemoryConnection, target: PeerId
    ) -> None:
        self.endpoint = endpoint
        self.peer_id = connection.peer_id
        self.target = target
        self.receive, self.send = connection.receive, connection.send
        self.other: _Leg | None = None
        self.decided = trio.Event()
        self._connection = connection

    def begin(self, other: Leg) -> None:
        assert isinstance(other, _Leg), "both legs are on one network"
        self.other = other
        self.decided.set()

    def close(self) -> None:
        self._connection.close()
        self.decided.set()


class _Pipe:
    """One direction of a connection: the frames under way, by time of arrival."""

    def __init__(self, network: MemoryNetwork, sender: Address, receiver: Address) -> None:
        self._network = network
        self.sender = sender
        self.receiver = receiver
        chance = network._chances.of(sender, receiver)
        self.model = LinkModel(network._link(sender, receiver), chance)
        self._arriving: list[tuple[int, int, bytes]] = []  # (time, serial, frame)
        self._serial = 0
        self._unread_bytes = 0
        self._end_us: float = inf  # when the reader learns that no more will come
        self._abandoned = False  # the reader has closed
        self._reader = trio.lowlevel.ParkingLot()
        self.writers = trio.lowlevel.ParkingLot()
        """The senders that wait for room."""
        network._pipes.add(self)

    def put(self, frame: bytes) -> bool:
        """Send a frame. Returns False if the reader has closed, and a reset comes back."""
        counters, now_us = self._network.counters, _now_us()
        counters.messages += 1
        counters.message_bytes += len(frame)
        arrivals = self.model.arrivals(len(frame), now_us)
        if self._network.is_cut(self.sender, self.receiver):
            counters.messages_cut += 1
            return True
        if self._abandoned:
            counters.messages_cut += 1
            return not arrivals
        counters.messages_lost += not arrivals
        for at_us in arrivals:
            heappush(self._arriving, (at_us, self._serial, frame))
            self._serial += 1
            self._unread_bytes += len(frame)
        self._reader.unpark_all()
        return True

    @property
    def is_full(self) -> bool:
        """Whether too many bytes are under way for one more frame."""
        return self._unread_bytes > UNREAD_LIMIT_BYTES and not self._abandoned

    async def take(self) -> list[bytes]:
        """The frames that have arrived, at least one; none when no more will come."""
        if self._next_us() <= _now_us():
            await trio.lowlevel.checkpoint()  # more may come while other tasks run
        while True:
            now_us = _now_us()
            frames = self._arrived(now_us)
            if frames or self._end_us <= now_us or self._abandoned:
                return frames
            if self._next_us() == inf:  # most waits need no scope, which is slow
                await self._reader.park()
            else:
                with trio.CancelScope(deadline=self._next_us() / 1e6):
                    await self._reader.park()

    def end(self) -> None:
        """End this direction: no more frames follow. The reader learns it after a trip, unless the
        message is lost."""
        if self._network.is_cut(self.sender, self.receiver):
            return
        for at_us in self.model.arrivals(CLOSE_BYTES, _now_us())[:1]:
            self._end_us = min(self._end_us, at_us)
            self._reader.unpark_all()

    def abandon(self) -> None:
        """Stop reading, and drop the frames under way."""
        self._abandoned = True
        self._arriving.clear()
        self._reader.unpark_all()
        self.writers.unpark_all()

    def _next_us(self) -> float:
        return min(self._arriving[0][0], self._end_us) if self._arriving else self._end_us

    def _arrived(self, now_us: int) -> list[bytes]:
        frames = []
        while self._arriving and self._arriving[0][0] <= now_us:
            _, _, frame = heappop(self._arriving)
            self._unread_bytes -= len(frame)
            if self._network.is_cut(self.sender, self.receiver):
                self._network.counters.messages_cut += 1
            else:
                frames.append(frame)
        if self.writers:
            self.writers.unpark_all()
        return frames


def _address_of(one: str | Addressed) -> str:
    address = one if isinstance(one, str) else getattr(one, "address", None)
    if not isinstance(address, str):
        raise UsageError(f"{one!r} has no address on this network")
    return address


def _now_us() -> int:
    return round(trio.current_time() * 1e6)
