"""The nodes of one system in the comparison with Serf, with their firewall and their meters.

Cluster N has the addresses 127.N.0.x. Neither system binds the source of its dials, so each node
runs with a group id of its own, which nftables translates into its address. The firewall counts the
IP packets that live nodes send, and drops packets on arrival, so that a sender sees no error.
"""

import json
import os
import signal
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from random import Random
from statistics import mean
from time import monotonic
from typing import NamedTuple

import trio

from bench.worlds import Measures
from bench.worlds._requests import gather
from bench.worlds._serf_nodes import Node, Place, Seen

KNOWN_NODES = 3
"""A new node is given the addresses of this many earlier ones."""
FIRST_GROUP = 50_000
START_LIMIT_S = 120
POLL_S = 0.5


class Event(NamedTuple):
    """A limit order or a user event."""

    name: str
    sent_s: float


class Cost(NamedTuple):
    """What the mean live node has used."""

    bytes: float
    packets: float
    cpu_ms: float

    def less(self, other: Cost) -> Cost:
        return Cost(*(ours - theirs for ours, theirs in zip(self, other, strict=True)))

    def times(self, factor: float) -> Cost:
        return Cost(*(factor * value for value in self))

    def measures(self, prefix: str) -> Measures:
        return {f"{prefix}_{name}": value for name, value in self._asdict().items()}


class Cluster:
    """The nodes of one system, which the methods take by their indexes."""

    def __init__(self, number: int, start: Callable[[Place], Awaitable[Node]], seed: int) -> None:
        self.random = Random(seed)
        self.live: list[int] = []
        self._number = number
        self._table = f"ip cluster{number}"
        self._start_node = start
        self._nodes: list[Node] = []
        self._event_numbers = count(1)

    async def start(self, nodes: int, join_s: float) -> None:
        """Start the nodes one by one. Each sends an event, and all receive these."""
        await self._create_firewall(nodes)
        began_s, events = monotonic(), []
        for index in range(nodes):
            await sleep_until(began_s + index * join_s / nodes)
            known = self.random.sample(self.live, min(KNOWN_NODES, index))
            place = Place(self._ip(index), self._group(index), [self._ip(at) for at in known])
            self._nodes.append(await self._start_node(place))
            self.live.append(index)
            events += await self.send([index], gap_s=0)
        # Serf does not deliver the events from before a node's start, so only the last counts.
        if inf in delays_s(events[-1:], await self.wait_for(events[-1:], START_LIMIT_S)):
            raise RuntimeError(f"cluster {self._number} did not form in {START_LIMIT_S} s")

    # ================================================================ events

    def draw(self, events: int) -> list[int]:
        """Return a random live author for each event."""
        return self.random.choices(self.live, k=events)

    async def send(self, authors: Sequence[int], *, gap_s: float) -> list[Event]:
        """Have each author send an event on schedule, even if an earlier one is still busy."""
        began_s = monotonic()

        async def send_one(turn: int) -> Event:
            await sleep_until(began_s + turn * gap_s)
            sent_s = monotonic()
            return Event(await self._nodes[authors[turn]].send(next(self._event_numbers)), sent_s)

        return await gather([partial(send_one, turn) for turn in range(len(authors))])

    async def seen(self, indexes: Iterable[int]) -> list[Seen]:
        """Return what each of these nodes has delivered. Asking costs a node CPU time."""
        return [await self._nodes[index].seen() for index in indexes]

    async def wait_for(self, events: Sequence[Event], limit_s: float) -> list[Seen]:
        """Return `seen` of the live nodes once all have the events, or after ``limit_s``."""
        deadline_s = monotonic() + limit_s
        while True:
            await trio.sleep(POLL_S)
            seen = await self.seen(self.live)
            if inf not in delays_s(events, seen) or monotonic() > deadline_s:
                return seen

    # ================================================================ faults

    async def cut(self, some: Iterable[int], others: Iterable[int]) -> None:
        """Drop all packets between two groups of nodes."""
        first, second = self._ip_set(some), self._ip_set(others)
        # Only a connection's reply direction has both addresses, whichever way a packet goes.
        rule = f"add rule {self._table} cut ct reply ip saddr {{}} ct reply ip daddr {{}} drop"
        await _nft(f"{rule.format(first, second)}; {rule.format(second, first)}")

    async def heal(self) -> None:
        await _nft(f"flush chain {self._table} cut")

    async def vanish(self, doomed: Sequence[int]) -> None:
        """Silence these nodes for good, as a power cut does."""
        await self.cut(doomed, self.live)
        for index in doomed:
            os.kill(self._nodes[index].pid, signal.SIGSTOP)
            self.live.remove(index)
        await _nft(f"delete element {self._table} live {self._ip_set(doomed)}")

    # ================================================================ meters

    async def cost(self) -> Cost:
        """Read the meters. Two readings are comparable if the same nodes were live."""
        listing = json.loads(await _nft(f"list counter {self._table} sent"))["nftables"]
        (sent,) = (item["counter"] for item in listing if "counter" in item)
        cpu_s = sum(_cpu_s(self._nodes[index].pid) for index in self.live)
        return Cost(sent["bytes"], sent["packets"], 1_000 * cpu_s).times(1 / len(self.live))

    async def idle_cost(self, seconds: float) -> Cost:
        """Wait, and return the cost of a second."""
        began_s, before = monotonic(), await self.cost()
        await trio.sleep(seconds)
        elapsed_s, after = monotonic() - began_s, await self.cost()
        return after.less(before).times(1 / elapsed_s)

    def resident_mb(self) -> float:
        """Return the mean resident set size of the live nodes."""
        files = [Path(f"/proc/{self._nodes[index].pid}/statm") for index in self.live]
        pages = mean(int(file.read_text(encoding="ascii").split()[1]) for file in files)
        return pages * os.sysconf("SC_PAGE_SIZE") / 1e6

    # ================================================================ addresses

    async def _create_firewall(self, nodes: int) -> None:
        sources = ", ".join(f"{self._group(index)} : {self._ip(index)}" for index in range(nodes))
        await _nft(f"""table {self._table} {{
            counter sent {{}}
            set live {{ type ipv4_addr; elements = {self._ip_set(range(nodes))}; }}
            chain source {{
                type nat hook postrouting priority 100
                ip daddr 127.{self._number}.0.0/24 snat to meta skgid map {{ {sources} }}
            }}
            chain tally {{
                type filter hook postrouting priority 200
                ip saddr @live counter name sent
            }}
            chain cut {{ type filter hook input priority 0; }}
        }}""")

    def _ip(self, index: int) -> str:
        return f"127.{self._number}.0.{index + 1}"

    def _ip_set(self, indexes: Iterable[int]) -> str:
        return f"{{ {', '.join(map(self._ip, indexes))} }}"

    def _group(self, index: int) -> int:
        return FIRST_GROUP + 256 * self._number + index


def delays_s(events: Iterable[Event], seen: Sequence[Seen]) -> list[float]:
    """Return each event's time until the last of these nodes had it; infinite if one lacks it."""
    return [max(times.get(event.name, inf) for times in seen) - event.sent_s for event in events]


async def sleep_until(monotonic_s: float) -> None:
    """Sleep until a time of the clock that all processes share, which is not trio's."""
    await trio.sleep(max(0, monotonic_s - monotonic()))


async def _nft(commands: str) -> bytes:
    return (await trio.run_process(["nft", "--json", commands], capture_stdout=True)).stdout


def _cpu_s(pid: int) -> float:
    """Return a process's CPU time, from the clock that Linux's clock_getcpuclockid gives. The
    figures in /proc have steps of 10 ms, which is several events.
    """
    return time.clock_gettime(~pid << 3 | 2)
