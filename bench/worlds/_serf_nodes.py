"""A node of either system in the comparison with Serf: a process with the default settings.

An event is a signed limit order in gossipbook, and an unsigned user event in Serf. It has reached a
node when a subscriber has it. Neither system writes to disk.
"""

import os
import subprocess
from itertools import count
from time import monotonic
from typing import Any, NamedTuple, Protocol

import msgpack
import trio

from bench.worlds._peer_processes import PeerProcess, PeerProcesses

PORT = 7000
RPC_PORT = 7373
PAYLOAD_BYTES = 100
"""With this payload, a user event is about as large as an order's entry: 160 bytes."""
START_LIMIT_S = 30

Seen = dict[str, float]
"""The time at which a node delivered each event, by the event's name."""


class Place(NamedTuple):
    """Where a node runs."""

    ip: str
    group: int
    known_ips: list[str]


class Node(Protocol):
    """A running node with a subscriber."""

    pid: int

    async def send(self, number: int) -> str:
        """Send an event, and return its name."""

    async def seen(self) -> Seen:
        """Return the events that the subscriber has received."""


class PeerNode:
    """A peer with TLS and a store in memory."""

    def __init__(self, process: PeerProcess) -> None:
        self.pid = process.pid
        self._process = process

    @classmethod
    async def start(cls, processes: PeerProcesses, place: Place) -> Node:
        process = await processes.start(place.ip, group=place.group)
        bootstrap = [f"{ip}:{PORT}" for ip in place.known_ips]
        listen = f"{place.ip}:{PORT}"
        await process.ask("open", listen=listen, bootstrap=bootstrap, store=None, alone=True)
        await process.ask("watch")
        return cls(process)

    async def send(self, number: int) -> str:
        answer = await self._process.ask("submit", count=1, seed=number)
        if answer["failures"]:
            raise RuntimeError(f"{self._process.name} refused an order: {answer['failures'][0]}")
        ((seq, index, _, _),) = answer["submits"]
        return f"{self._process.peer_id.hex()}:{seq}:{index}"

    async def seen(self) -> Seen:
        seen: Seen = (await self._process.ask("wait_until_seen", count=0))["seen_s"]
        return seen


class SerfNode:
    """A Serf agent, and a connection to its RPC port, which speaks MessagePack."""

    def __init__(self, pid: int, stream: trio.SocketStream) -> None:
        self.pid = pid
        self._stream = stream
        self._sending = trio.Lock()
        self._sequence = count(1)
        self._seen: Seen = {}

    @classmethod
    async def start(cls, nursery: trio.Nursery, place: Place) -> Node:
        """Start an agent, which ends with the process namespace."""
        rpc_port = RPC_PORT + int(place.ip.rpartition(".")[2])
        command = ["serf", "agent", f"-node={place.ip}", f"-bind={place.ip}:{PORT}"]
        command += [f"-rpc-addr=127.0.0.1:{rpc_port}"]  # outside the addresses that are metered
        process = await trio.lowlevel.open_process(
            command, group=place.group, stdout=subprocess.DEVNULL
        )
        node = cls(process.pid, await _connect(rpc_port))
        await node._call("handshake", Version=1)
        await node._call("stream", Type="user")
        if place.known_ips:  # an agent serves requests in order, so no event precedes the join
            await node._call("join", Existing=[f"{ip}:{PORT}" for ip in place.known_ips])
        nursery.start_soon(node._listen)
        return node

    async def send(self, number: int) -> str:
        name = str(number)
        await self._call("event", Name=name, Payload=os.urandom(PAYLOAD_BYTES), Coalesce=False)
        return name

    async def seen(self) -> Seen:
        return dict(self._seen)

    async def _call(self, command: str, **body: Any) -> None:
        header = {"Command": command, "Seq": next(self._sequence)}
        parts = [msgpack.packb(part, use_bin_type=False) for part in (header, body)]
        async with self._sending:
            await self._stream.send_all(b"".join(parts))

    async def _listen(self) -> None:
        messages = msgpack.Unpacker(raw=True)
        async for data in self._stream:
            now_s = monotonic()
            messages.feed(data)
            for message in messages:
                if error := message.get(b"Error"):
                    raise RuntimeError(f"Serf refused a request: {error.decode()}")
                if b"Name" in message:
                    self._seen.setdefault(message[b"Name"].decode(), now_s)
        raise RuntimeError(f"the Serf agent with process id {self.pid} has exited")


async def _connect(port: int) -> trio.SocketStream:
    """Connect to an agent as soon as it listens."""
    with trio.move_on_after(START_LIMIT_S):
        while True:
            try:
                return await trio.open_tcp_stream("127.0.0.1", port)
            except OSError:
                await trio.sleep(0.02)
    raise RuntimeError(f"a Serf agent did not listen on port {port} within {START_LIMIT_S} s")
