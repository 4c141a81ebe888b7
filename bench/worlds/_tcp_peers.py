"""The real side of the scenario ``tcp``: a program that runs inside a new network namespace.

All peers listen at 127.0.0.1, and dial each other at 127.0.0.2. That address is routed to a TUN
device, where this program delays or drops each packet, and returns it with its addresses swapped.
"""

import fcntl
import json
import logging
import os
import struct
import subprocess
import sys
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AsyncExitStack
from math import inf
from pathlib import Path
from random import Random
from typing import Any

import trio

import gossipbook as gb
from bench.worlds._tcp_plan import DRAIN_S, ORDER, WARM_S, Outcome, genesis_of, orders_of
from gossipbook.log.entry import Entry

NEAR, FAR = "127.0.0.1", "127.0.0.2"
TUNSETIFF = 0x400454CA
TUN_WITHOUT_HEADER = 0x1001
ROUTING = (
    "link set lo up",
    f"address del {NEAR}/8 dev lo",
    f"address add {NEAR}/32 dev lo",
    "link set line up",
    f"route add {FAR} dev line src {NEAR}",
)


class Line:
    """The path between all peers. ``loss`` is the share of packets that it drops."""

    def __init__(self, one_way_s: float, random: Random) -> None:
        self.loss = 0.0
        self._one_way_s = one_way_s
        self._random = random
        self._send, self._receive = trio.open_memory_channel[tuple[float, bytes]](inf)
        self._tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self._tun, TUNSETIFF, struct.pack("16sH", b"line", TUN_WITHOUT_HEADER))
        Path("/proc/sys/net/ipv4/conf/line/route_localnet").write_text("1", encoding="ascii")
        for command in ROUTING:
            subprocess.run(["ip", *command.split()], check=True)

    async def take(self) -> None:
        while True:
            try:
                packet = os.read(self._tun, 65_536)
            except BlockingIOError:
                await trio.lowlevel.wait_readable(self._tun)
                continue
            is_ipv4 = packet[0] >> 4 == 4
            if is_ipv4 and self._random.random() >= self.loss:
                self._send.send_nowait((trio.current_time() + self._one_way_s, packet))

    async def deliver(self) -> None:
        async for at_s, packet in self._receive:
            if at_s > trio.current_time():
                await trio.sleep_until(at_s)
            source, destination = packet[12:16], packet[16:20]
            os.write(self._tun, packet[:12] + destination + source + packet[20:])


class Copy:
    """One network of real peers, and the times at which they have received each order."""

    def __init__(self, peers: list[gb.Peer]) -> None:
        self._peers = peers
        self._signed_s: dict[bytes, float] = {}
        self._arrived_s: dict[bytes, list[float]] = defaultdict(list)
        self._lost_before = 0
        for peer in peers:
            peer.running._push.entry_callbacks.append(self._on_entries)

    def _on_entries(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self._arrived_s[entry.id].append(trio.current_time())

    async def trade(self, plan: dict[str, Any], random: Random) -> None:
        self._lost_before = self._links_lost()
        at_s = trio.current_time()
        for gap_s, author in orders_of(plan, random):
            at_s += gap_s
            await trio.sleep_until(at_s)
            receipt = await self._peers[author].submit(ORDER)
            self._signed_s[receipt.entry_id] = trio.current_time()
        await trio.sleep(DRAIN_S)

    def outcome(self) -> Outcome:
        delays_s = []
        for entry_id, signed_s in self._signed_s.items():
            times_s = self._arrived_s[entry_id]
            delays_s.append(
                max(times_s) - signed_s if len(times_s) == len(self._peers) - 1 else inf
            )
        return Outcome(delays_s, has_closed=self._links_lost() > self._lost_before)

    def _links_lost(self) -> int:
        return sum(peer.running.statistics.links_lost for peer in self._peers)


async def play(plan: dict[str, Any], seed: int) -> list[Outcome]:
    random = Random(seed)
    line = Line(plan["round_trip_ms"] / 2_000, random)
    async with trio.open_nursery() as forwarding:
        forwarding.start_soon(line.take)
        forwarding.start_soon(line.deliver)
        async with AsyncExitStack() as stack:
            copies = [await _open_copy(stack, plan) for _ in range(plan["copies"])]
            await trio.sleep(WARM_S)
            async with trio.open_nursery() as traders:
                traders.start_soon(_disturb, line, plan)
                for copy in copies:
                    traders.start_soon(copy.trade, plan, Random(random.random()))
            outcomes = [copy.outcome() for copy in copies]
            line.loss = 0
        forwarding.cancel_scope.cancel()
    return outcomes


async def _open_copy(stack: AsyncExitStack, plan: dict[str, Any]) -> Copy:
    keys = [gb.Keypair.generate() for _ in range(plan["peers"])]
    genesis = genesis_of(plan, keys)
    peers: list[gb.Peer] = []
    for key in keys:
        addresses = [str(peer.address).replace(NEAR, FAR) for peer in peers]
        transport = gb.TlsTransport(f"{NEAR}:0")
        opening = gb.open_peer(
            genesis, key, transport=transport, bootstrap=addresses, alone=not peers
        )
        peers.append(await stack.enter_async_context(opening))
    return Copy(peers)


async def _disturb(line: Line, plan: dict[str, Any]) -> None:
    line.loss = plan["loss"]
    if plan["outage_s"]:
        await trio.sleep(plan["seconds"] / 2)
        line.loss = 1
        await trio.sleep(plan["outage_s"])
        line.loss = plan["loss"]


if __name__ == "__main__":
    request = json.loads(sys.argv[1])
    if os.readlink("/proc/self/ns/net") == request["outside"]:
        sys.exit("this program changes routes, so it runs only in a network namespace of its own")
    logging.disable(logging.CRITICAL)
    print(json.dumps(trio.run(play, request["plan"], request["seed"])))
