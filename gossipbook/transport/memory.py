"""The in-memory transport: peers in one process connect without sockets, over seeded links.

``MemoryNetwork`` creates transports by address. Latency, loss, duplication, reordering and
bandwidth come from the same ``LinkModel`` as in the simulator, and the network can be partitioned.
It uses trio's clock and no threads, so ``trio.testing.MockClock`` with autojump works.

Each direction of a connection is a pipe: a heap of frames ordered by arrival time. The unread bytes
are bounded; beyond the limit the sender blocks. A close travels like a frame, so it can be delayed,
lost or blocked by a partition; the other end then sees only silence. On a TCP link, an outage holds
the frames and the close in the pipe instead.

A tunnel is two such connections to a relay, which forwards frames between them.

    send --> LinkModel --> heap of (arrival, frame) --at arrival time--> receive
"""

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
from gossipbook.gossip.framework.interface import MAX_ADDRESS_BYTES, Address, shown
from gossipbook.gossip.signing.pens import SimulatedPens
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.randomness import SeededRandom
from gossipbook.transport.handshake import PROCESS_BYTES, Hello, check_hello
from gossipbook.transport.interface import Leg, admits_members
from gossipbook.transport.link_model import (
    NO_PARTITION,
    Link,
    LinkModel,
    Links,
    Partition,
    RandomStreams,
    checked_links,
    handshake_loss_us,
    link_between,
    trip_us,
)
from gossipbook.util.alarms import new_alarm
from gossipbook.util.plain import plain

__all__ = ["NetworkCounters"]

UNREAD_LIMIT_BYTES = 4 * 1024 * 1024
"""The limit on unread bytes in one direction of a connection; beyond it the sender blocks."""

ACCEPT_LIMIT = 64
"""Connections that may wait to be accepted; further dials are refused."""

CLOSE_BYTES = 40
"""The size of the message that closes a connection."""

INSTANT = Link(latency=(0, 0))


@dataclass(slots=True)
class NetworkCounters:
    """Traffic counters of a memory network. Tests use them to check that faults had an effect."""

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
    """An in-memory network that provides transports for peers in one process.

    - ``link``: the `Link` of every connection, or a function ``link(sender, receiver)`` of two
      addresses that returns the link for that direction, always the same for the same pair. By
      default, messages take no time and none is lost.
    - ``seed``: the seed of all random draws.

    Do not use it from several threads or several trio runs.
    """

    def __init__(self, *, seed: int = 0, link: Links | None = None) -> None:
        self.link = INSTANT if link is None else checked_links(link)
        self.counters = NetworkCounters()
        """The totals of the network's traffic so far."""
        self._random_streams = RandomStreams(SeededRandom(plain(seed)))  # by sender and receiver
        self._endpoints: dict[Address, MemoryEndpoint] = {}
        self._partition = NO_PARTITION
        self._undialable: set[Address] = set()
        self._named_count = 0
        self._opened_count = 0
        self._pens = SimulatedPens()
        self._known_keys: set[tuple[bytes, PeerId]] = set()  # each with its network's id
        self._pipes: WeakSet[_Pipe] = WeakSet()

    def __repr__(self) -> str:
        return f"<MemoryNetwork of {len(self._endpoints)} open transports, {self.link}>"

    def transport(self, address: str | None = None, *, dialable: bool = True) -> MemoryTransport:
        """Return a transport at ``address``. The default addresses are "peer-0", "peer-1" and so
        on. ``dialable=False`` simulates a peer behind NAT: see ``set_dialable``.
        """
        if address is None:
            address = f"peer-{self._named_count}"
            self._named_count += 1
        transport = MemoryTransport(self, plain(address))
        if not dialable:
            self.set_dialable(address, False)
        return transport

    def set_dialable(self, peer: str | Addressed, dialable: bool) -> None:
        """Put a peer behind NAT, or make it dialable again. A peer behind NAT can dial, but never
        answers a dial. Open connections are unaffected.
        """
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
        """Partition the network into groups that cannot reach each other. This replaces any earlier
        partition. Each group lists addresses, peers or transports.

        Peers in no group form a group of their own, so ``partition(["alice"])`` isolates Alice. A
        peer in several groups bridges them. With ``one_way``, messages from peers in no group still
        reach everyone.
        """
        groups = []
        for given in (group, *more):
            if isinstance(given, str) or not isinstance(given, Iterable):
                raise UsageError(f"partition({given!r}): give lists of addresses: [{given!r}]")
            groups.append(frozenset([_address_of(peer).encode() for peer in given]))
        self._partition = Partition(tuple(groups), one_way)

    def heal(self) -> None:
        """Remove the partition, if there is one."""
        self._partition = NO_PARTITION

    def set_link(self, link: Links) -> None:
        """Change the link of every connection, including open ones. ``link`` is as for
        ``MemoryNetwork(link=...)``.
        """
        self.link = checked_links(link)
        for pipe in self._pipes:
            pipe.model = pipe.model.successor(self._link(pipe.sender, pipe.receiver))

    def is_cut(self, sender: Address, receiver: Address) -> bool:
        """Return whether the partition drops messages from ``sender`` to ``receiver``."""
        return self._partition.cuts(sender, receiver)

    def _separates(self, first: Address, second: Address) -> bool:
        return self.is_cut(first, second) or self.is_cut(second, first)

    def _pens_at(self, address: Address) -> SimulatedPens:
        """Return the pens of a machine, so that a simulated run leaves none on the real one."""
        return self._pens

    def _has_power(self, address: Address) -> bool:
        """Return whether a host can still retransmit. Only the test kit cuts power."""
        return True

    def _link(self, sender: Address, receiver: Address) -> Link:
        return link_between(self.link, shown(sender), shown(receiver))


class MemoryTransport:
    """One peer's transport on a ``MemoryNetwork``; made by ``MemoryNetwork.transport``."""

    _is_simulated = True  # its program stages the faults, so ``open_peer`` prints no notices

    def __init__(self, network: MemoryNetwork, address: str) -> None:
        self.network = network
        """The network that made this transport."""
        self.address = address
        """The address at which other peers dial this one."""
        self._encoded = self.parse_address(address)

    def __repr__(self) -> str:
        return f"<MemoryTransport {self.address!r}>"

    def _has_seen(self, genesis: Genesis, key: PeerId) -> bool:
        """Return whether a key has run on this transport's network."""
        return (genesis.network_id, key) in self.network._known_keys

    def parse_address(self, text: str) -> Address:
        """Convert a name to an address on this network. Raises UsageError if the name is empty or
        too long.
        """
        if not isinstance(text, str) or not 1 <= len(text.encode()) <= MAX_ADDRESS_BYTES:
            raise UsageError(
                f"invalid address {text!r}; give a name of 1 to {MAX_ADDRESS_BYTES} bytes"
            )
        return text.encode()

    @asynccontextmanager
    async def open(self, genesis: Genesis, keypair: Keypair) -> AsyncIterator[MemoryEndpoint]:
        """Accept connections for the duration of the ``async with`` block. Raises UsageError if the
        address is in use.
        """
        endpoints, address = self.network._endpoints, self._encoded
        if address in endpoints:
            raise UsageError(
                f"another peer is open at {self.address!r} on this network; give each peer its own "
                "transport, such as network.transport()"
            )
        self.network._known_keys.add((genesis.network_id, keypair.peer_id))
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
        self._pens = network._pens_at(address)
        network._opened_count += 1
        self._process = network._opened_count.to_bytes(PROCESS_BYTES, "big")
        self._peer_id = keypair.peer_id
        self._genesis = genesis
        self._hello = Hello(genesis.network_id, self._peer_id, nonce=self._process)
        self._dialled, self._accepting = trio.open_memory_channel[MemoryConnection](ACCEPT_LIMIT)
        self._legs, self._accepting_legs = trio.open_memory_channel[_Leg](ACCEPT_LIMIT)
        self._connections: dict[MemoryConnection, None] = {}

    async def dial(self, address: Address, expected: PeerId | None) -> MemoryConnection:
        """Connect to an address. This takes three one-way delays, to model TCP, TLS and the
        handshake.
        """
        target = await self._reach(address)
        if target._dialled.statistics().current_buffer_used >= ACCEPT_LIMIT:
            raise Unreachable("too many connections wait to be accepted by the remote peer")
        near, far = self._connect(target)
        target._dialled.send_nowait(far)
        return near

    async def _shake_hands(self, address: Address) -> None:
        network = self._network
        link = network._link(self.address, address)
        random = network._random_streams.of(self.address, address)
        delay_us = 3 * trip_us(link, random)
        if link.tcp:
            delay_us += sum(handshake_loss_us(link, random) for _ in range(3))
        await trio.sleep(delay_us / 1e6)
        if network._separates(self.address, address):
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
        check_hello(target._hello, self._genesis, is_admitted=welcome)
        welcome = target.admits(self._hello.peer_id, dialled=False)
        check_hello(self._hello, target._genesis, is_admitted=welcome)
        return target

    async def accept(self) -> MemoryConnection:
        """Wait for the next incoming connection, and return it."""
        return await self._accepting.receive()

    async def open_tunnel(
        self, address: Address, relay: PeerId, target: PeerId
    ) -> MemoryConnection:
        """Wait at the relay until ``target`` connects too, and return the tunnel. The handshake
        takes three one-way delays on each hop.
        """
        there = await self._reach(address)
        if there._peer_id != relay or there._legs.statistics().current_buffer_used >= ACCEPT_LIMIT:
            raise Unreachable(f"{short(relay)} accepts no tunnel at {shown(address)!r}")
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
        near.peer_id = target
        near.process = leg.other.endpoint._process
        near.address = None
        return near

    async def accept_leg(self) -> Leg:
        """Wait for a request for a tunnel through this peer, and return that half of the tunnel."""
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
    _remote_hello: Hello
    address: Address | None
    _outgoing: _Pipe
    _incoming: _Pipe
    _closed: bool = False

    def __post_init__(self) -> None:
        self._endpoint._connections[self] = None
        self.peer_id = self._remote_hello.peer_id
        self.process = self._remote_hello.process

    def __repr__(self) -> str:
        return f"<MemoryConnection to {short(self.peer_id)}>"

    def send_now(self, frames: Sequence[bytes]) -> bool:
        """Send frames without waiting, and return whether the send buffer has room for more."""
        if self._closed:
            return False
        for frame in frames:
            if not self._outgoing.put(frame):  # the other end has closed: a reset comes back
                self._incoming.end()
        return not self._outgoing.is_full

    async def send(self, frames: Sequence[bytes]) -> None:
        """Send frames, blocking while too many bytes are in flight."""
        await self._wait_for_room()
        for frame in frames:
            if not self.send_now([frame]):
                await self._wait_for_room()

    async def _wait_for_room(self) -> None:
        await trio.lowlevel.checkpoint()
        while not self._closed and self._outgoing.is_full:
            await self._outgoing.writers.park()
        if self._closed:
            raise ConnectionLost("the connection was closed locally")

    async def receive(self) -> Sequence[bytes]:
        """Wait for frames, and return all that have arrived."""
        frames = await self._incoming.take()
        if self._closed or not frames:
            raise ConnectionLost(
                "the connection was closed locally" if self._closed else "the other end closed"
            )
        return frames

    def penalize(self) -> None:
        """Do nothing: an in-memory network has no connection rate limit."""

    async def aclose(self) -> None:
        """Close both directions."""
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Close both directions at once. Frames already sent are still delivered."""
        if not self._closed:
            self._closed = True
            self._endpoint._connections.pop(self, None)
            self._outgoing.end()
            self._outgoing.writers.unpark_all()
            self._incoming.abandon()


class _Leg:
    """One half of a tunnel; ``connection`` is the relay's end."""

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
    """One direction of a connection: the frames in flight, ordered by arrival time."""

    def __init__(self, network: MemoryNetwork, sender: Address, receiver: Address) -> None:
        self._network = network
        self.sender = sender
        self.receiver = receiver
        stream = network._random_streams.of(sender, receiver)
        self.model = LinkModel(network._link(sender, receiver), stream)
        self._arriving: list[tuple[int, int, bytes]] = []  # (time, serial, frame)
        self._serial = 0
        self._unread_bytes = 0
        self._end_us: float = inf  # when the close arrives at the reader
        self._abandoned = False  # the reader has closed
        self._reader = new_alarm()
        self.writers = trio.lowlevel.ParkingLot()
        """The sending tasks that are blocked until the reader frees buffer space."""
        network._pipes.add(self)

    def put(self, frame: bytes) -> bool:
        """Send a frame. Return False if the reader has closed and answers with a reset."""
        counters, now_us = self._network.counters, _now_us()
        counters.messages += 1
        counters.message_bytes += len(frame)
        arrivals = self.model.arrivals(len(frame), now_us)
        if self._drops_frames:
            counters.messages_cut += 1
            return True
        if self._abandoned:
            counters.messages_cut += 1
            return not arrivals
        if not arrivals:
            counters.messages_lost += 1
        for at_us in arrivals:
            heappush(self._arriving, (at_us, self._serial, frame))
            self._serial += 1
            self._unread_bytes += len(frame)
            self._wake_reader(at_us, now_us)
        return True

    @property
    def _drops_frames(self) -> bool:
        return not self.model.is_tcp and self._network.is_cut(self.sender, self.receiver)

    def _wake_reader(self, at_us: float, now_us: int) -> None:
        """Have the reader run by ``at_us``, or once an outage no longer holds the pipe."""
        at_us = max(at_us, self.model.retransmission.held_until_us)
        if at_us <= now_us:
            self._reader.ring()
        elif at_us / 1e6 < self._reader.at_s:
            self._reader.set(at_us / 1e6)

    @property
    def is_full(self) -> bool:
        """Whether the unread bytes exceed ``UNREAD_LIMIT_BYTES``, so that the sender must wait."""
        return self._unread_bytes > UNREAD_LIMIT_BYTES and not self._abandoned

    async def take(self) -> list[bytes]:
        """Wait for frames, and return all that have arrived. At the end of the stream, return no
        frames.
        """
        while True:
            self._reader.set(inf)
            if self._abandoned:
                self._reader.ring()
            elif (next_us := self._next_us()) < inf:
                self._wake_reader(next_us, _now_us())
            await self._reader.wait()  # even if frames are due: more may come meanwhile
            now_us = _now_us()
            if self._is_held(now_us) and not self._abandoned:
                continue
            frames = self._arrived(now_us)
            if frames or self._end_us <= now_us or self._abandoned:
                return frames

    def end(self) -> None:
        """Send the end-of-stream signal, which is delayed or lost like a frame."""
        if self._drops_frames:
            return
        if not self._network._has_power(self.sender):
            self._arriving.clear()  # a TCP link would otherwise hold them until the restart
            return
        now_us = _now_us()
        for at_us in self.model.arrivals(CLOSE_BYTES, now_us)[:1]:
            self._end_us = min(self._end_us, at_us)
            self._wake_reader(at_us, now_us)

    def abandon(self) -> None:
        """Stop reading, and drop the frames in flight."""
        self._abandoned = True
        self._arriving.clear()
        self._reader.ring()
        self.writers.unpark_all()

    def _is_held(self, now_us: int) -> bool:
        """Return whether an outage of a TCP link keeps what is due from arriving now."""
        retransmission = self.model.retransmission
        if now_us < retransmission.held_until_us:
            return True
        if not self.model.is_tcp or now_us < self._next_us():
            return False
        if self.model.is_down or self._network._separates(self.sender, self.receiver):
            retransmission.hold(now_us)
            return True
        retransmission.on_delivered()
        return False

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


def _address_of(peer: str | Addressed) -> str:
    address = peer if isinstance(peer, str) else getattr(peer, "address", None)
    if not isinstance(address, str):
        raise UsageError(f"{peer!r} has no address on this network")
    return address


def _now_us() -> int:
    return round(trio.current_time() * 1e6)
