"""A fault-injecting TCP proxy in front of one peer, through which all others dial it.

    dialler --- connection ---> FaultProxy "bob" --- connection ---> the port on which bob listens
                                  |  ConditionTable.between("alice", "bob")  ->
                                  |  ConditionTable.between("bob", "alice")  <-

Bytes are forwarded under the link condition of each pair of peers (``conditions.py``). A proxy can
also reset connections (``cut``, with RST at both ends), refuse new ones (RST), or drop SYNs as a
machine that is switched off does.

The dialler is identified by the process that owns the connection's other end (Linux only). Random
choices are seeded, but their interleaving with real time is not reproducible. The proxy does not
parse TLS or the peer protocol.
"""

import os
import socket
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import trio
from campaigns.e2e.conditions import ConditionTable

CHUNK_BYTES = 65_536
CHUNKS_IN_FLIGHT = 64
"""The chunks that one direction buffers before the sender blocks, as on a full TCP window."""
BACKLOG = 128
SYN_ANSWERED_S = 0.1
"""The timeout after which a loopback connection attempt counts as dropped by a full listen backlog.
"""

UNKNOWN_DIALLER = "?"
"""The name of a dialler that cannot be identified."""

Chunk = tuple[float, bytes]
"""A piece of a stream: the time at which to forward it, on trio's clock, and its data. Empty data
marks the end of the stream.
"""


class FaultProxy:
    """One peer's proxy. ``run`` serves until it is cancelled, then resets all connections."""

    def __init__(
        self,
        name: str,
        conditions: ConditionTable,
        *,
        pids: Callable[[], Mapping[str, int]],
        seed: int = 0,
    ) -> None:
        """``pids`` returns the processes that may dial, by their names in ``conditions``."""
        self.name = name
        self.conditions = conditions
        self._pids = pids
        self._random = Random(f"proxy {name} {seed}")
        # This socket reserves the port behind the proxy. It never listens, so a listener with
        # SO_REUSEADDR can still bind the port.
        self._keeper = socket.socket()
        self._keeper.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._keeper.bind(("127.0.0.1", 0))
        self.target: tuple[str, int] = self._keeper.getsockname()
        self._socket = trio.socket.socket()
        self._fillers: dict[int, socket.socket] = {}  # by their port
        self._connections: list[ProxiedConnection] = []
        self._refusing = False
        self._may_accept = trio.Event()
        self._may_accept.set()
        self._accepting = trio.CancelScope()
        self.port = 0

    @property
    def address(self) -> str:
        """The address that other peers dial."""
        return f"127.0.0.1:{self.port}"

    @property
    def target_address(self) -> str:
        """The address on which the peer must listen."""
        return f"127.0.0.1:{self.target[1]}"

    @property
    def connections(self) -> list[ProxiedConnection]:
        """The open connections."""
        return [connection for connection in self._connections if not connection.closed]

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        await self._socket.bind(("127.0.0.1", 0))
        self._socket.listen(BACKLOG)
        self.port = self._socket.getsockname()[1]
        task_status.started()
        try:
            async with trio.open_nursery() as nursery:
                while True:
                    await self._may_accept.wait()
                    with trio.CancelScope() as self._accepting:
                        accepted, (_, port) = await self._socket.accept()
                        self._accept(nursery, accepted, port)
        finally:
            self._close_fillers()
            self.cut()
            self._socket.close()
            self._keeper.close()

    def _accept(self, nursery: trio.Nursery, accepted: trio.socket.SocketType, port: int) -> None:
        stream = trio.SocketStream(accepted)
        filler = self._fillers.pop(port, None)
        if filler is not None:
            filler.close()
        if filler is not None or self._refusing:
            _reset(stream)
            return
        dialler = process_at(port, self._pids(), dialled=self.port)
        connection = ProxiedConnection(self, stream, dialler, self._random.random())
        self._connections = [*self.connections, connection]
        nursery.start_soon(connection.run)

    # ---------------------------------------------------------------- faults

    def cut(self, *, dialler: str | None = None) -> int:
        """Reset all connections, or those that ``dialler`` made, and return their number."""
        broken = [
            connection for connection in self.connections if dialler in (None, connection.dialler)
        ]
        for connection in broken:
            connection.cut()
        return len(broken)

    def refuse(self) -> None:
        """Reset each new connection."""
        self._refusing = True

    async def drop_syns(self) -> None:
        """Make the kernel drop SYNs, by shrinking the backlog to its minimum and filling it."""
        self._may_accept = trio.Event()
        self._accepting.cancel()
        self._socket.listen(0)
        for _ in range(BACKLOG):
            filler = socket.socket()
            filler.setblocking(False)
            filler.connect_ex(("127.0.0.1", self.port))
            with trio.move_on_after(SYN_ANSWERED_S) as limit:
                await trio.lowlevel.wait_writable(filler)
            if limit.cancelled_caught:
                filler.close()
                return
            self._fillers[filler.getsockname()[1]] = filler
        raise RuntimeError(f"the backlog of port {self.port} took {BACKLOG} connections")

    def listen_again(self) -> None:
        """Accept connections again after ``refuse`` or ``drop_syns``."""
        self._refusing = False
        self._socket.listen(BACKLOG)
        self._close_fillers()
        self._may_accept.set()

    def _close_fillers(self) -> None:
        """Close the dummy connections that fill the listen backlog. They stay in the backlog, where
        `_accept` recognizes them by their ports.
        """
        for filler in self._fillers.values():
            filler.close()


@dataclass(eq=False)
class ProxiedConnection:
    """An inbound connection to a proxy, and the matching connection to the peer behind it."""

    proxy: FaultProxy
    _near: trio.SocketStream
    dialler: str
    _fraction: float
    closed: bool = False
    _far: trio.SocketStream | None = None
    _scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    async def run(self) -> None:
        """Forward bytes until both streams have ended or one is reset."""
        try:
            with self._scope:
                await self._run()
        finally:
            self.cut()

    async def _run(self) -> None:
        conditions, listener = self.proxy.conditions, self.proxy.name
        lasts_s = conditions.between(self.dialler, listener).lasts_s
        if lasts_s is not None:
            self._scope.deadline = trio.current_time() + _between(lasts_s, self._fraction)
        await conditions.until_open(self.dialler, listener)
        try:
            self._far = await trio.open_tcp_stream(*self.proxy.target)
        except OSError:
            return  # the peer is not listening, so `run` resets the dialler's connection
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._forward, self._near, self._far, self.dialler, listener)
            nursery.start_soon(self._forward, self._far, self._near, listener, self.dialler)
        self.closed = True
        for stream in (self._near, self._far):
            stream.socket.close()  # no RST, so buffered data is still delivered

    async def _forward(
        self, source: trio.SocketStream, sink: trio.SocketStream, sender: str, receiver: str
    ) -> None:
        arrived, leaving = trio.open_memory_channel[Chunk](CHUNKS_IN_FLIGHT)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._read, source, arrived, sender, receiver)
                nursery.start_soon(self._write, leaving, sink, sender, receiver)
        except* trio.BrokenResourceError, trio.ClosedResourceError:
            await self.proxy.conditions.until_open(
                sender, receiver
            )  # a held link also delays the reset
            self.cut()

    async def _read(
        self,
        source: trio.SocketStream,
        arrived: trio.MemorySendChannel[Chunk],
        sender: str,
        receiver: str,
    ) -> None:
        random, leaves_s = Random(self._fraction), 0.0
        while True:
            data = await source.receive_some(CHUNK_BYTES)
            condition = self.proxy.conditions.between(sender, receiver)
            if not condition.blackholed:
                due_s = trio.current_time() + _between(condition.delay_s, random.random())
                leaves_s = max(leaves_s, due_s) + len(data) / condition.bytes_per_s
                await arrived.send((leaves_s, data))
            if not data:
                if condition.blackholed:
                    await trio.sleep_forever()
                return

    async def _write(
        self,
        leaving: trio.MemoryReceiveChannel[Chunk],
        sink: trio.SocketStream,
        sender: str,
        receiver: str,
    ) -> None:
        async for leaves_s, data in leaving:
            await trio.sleep_until(leaves_s)
            await self.proxy.conditions.until_open(sender, receiver)
            if not data:
                await sink.send_eof()
                return
            await sink.send_all(data)

    def cut(self) -> None:
        """Reset both ends."""
        self.closed = True
        self._scope.cancel()
        for stream in (self._near, self._far):
            if stream is not None:
                _reset(stream)


def process_at(port: int, pids: Mapping[str, int], *, dialled: int) -> str:
    """Return the name of the process in ``pids`` that has dialled ``dialled`` from ``port``."""
    wanted = f"socket:[{_inode_of(port, dialled)}]"
    for name, pid in pids.items():
        try:
            with os.scandir(f"/proc/{pid}/fd") as open_files:
                if any(_target(file) == wanted for file in open_files):
                    return name
        except OSError:
            continue  # it has ended
    return UNKNOWN_DIALLER


def _inode_of(port: int, dialled: int) -> int:
    """Return the inode of the socket that connects the two loopback ports, or 0 if there is none.

    The source port alone is ambiguous: another socket may use it for a different destination.
    """
    ends = [f"0100007F:{number:04X}" for number in (port, dialled)]
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if fields[1:3] == ends:
            return int(fields[9])
    return 0


def _target(file: os.DirEntry[str]) -> str:
    try:
        return os.readlink(file.path)
    except OSError:
        return ""  # closed meanwhile


def _between(bounds: tuple[float, float], fraction: float) -> float:
    low, high = bounds
    return low + (high - low) * fraction


def _reset(stream: trio.SocketStream) -> None:
    """Close a stream with RST, discarding its buffers."""
    if stream.socket.fileno() != -1:
        stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        stream.socket.close()
