"""The same work on other libraries, neither of which signs, checks or matches anything.

- *PySyncObj*, a replicated list: a process a node on the loopback address, and a callback a record.
  All goes through an elected leader, and a node shows what a majority has committed. With
  ``processes`` it keeps a journal: a mapped file that the kernel writes back when it likes. So it
  outlives a killed process, not a power cut: version 0.3 syncs it when it is closed.
- *pycrdt*: a document a node, all in one process; an update is applied to all others at once.

A record is the text of one limit order, 100 bytes: PySyncObj pickles bytes more slowly.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from functools import partial
from hashlib import sha256
from importlib.util import find_spec
from pathlib import Path
from threading import Event
from time import monotonic, process_time, sleep
from typing import Any, NamedTuple

import trio

import gossipbook as gb
from bench.worlds import Lacks, Measures
from bench.worlds._peer_processes import open_processes
from bench.worlds._requests import Answer, all_of, collect_rarely, percentile

START_DELAY_S = 0.1
"""The delay of the common start, in which every process learns its time."""
PYSYNCOBJ: dict[str, dict[str, Any]] = {
    "PySyncObj": {},  # the library's defaults, except for the tick
    # For the highest rate: entries are appended every 10 ms, not every 100, and a socket
    # takes a whole run's messages.
    "PySyncObj, tuned": {
        "appendEntriesPeriod": 0.01,
        "sendBufferSize": 1 << 20,
        "recvBufferSize": 1 << 20,
    },
    "PySyncObj, prompt": {"appendEntriesUseBatch": False},  # the lowest latency, the lowest rate
}


class Load(NamedTuple):
    """The records that each node writes: its share, ``batch`` in each command, at once or at a
    rate."""

    share: int
    batch: int
    per_s: float | None = None

    def due_s(self, start_s: float, number: int, node: int, nodes: int) -> float:
        """The time at which a node's record is due; the nodes take turns."""
        return start_s + (number * nodes + node) / self.per_s if self.per_s else start_s


async def measure_rival(settings: dict[str, Any], folder: Path) -> Measures:
    """The measures of ``live`` for another system. Raises Lacks if it is not installed."""
    system, nodes = settings["system"], settings["peers"]
    if system not in {*PYSYNCOBJ, "pycrdt"}:
        raise gb.UsageError(f"system = {system!r}; there are {', '.join(PYSYNCOBJ)} and pycrdt")
    if find_spec("pycrdt" if system == "pycrdt" else "pysyncobj") is None:
        raise Lacks(f"{system}, which is not installed; pip install -e '.[bench]' brings it")
    write = _write_pycrdt if system == "pycrdt" else partial(_write_pysyncobj, settings, folder)
    measures: Measures = {}
    if share := settings["orders"]:
        batch = settings["their_batch"] or settings["batch"]
        wall_s, processor_s, *_ = await write(nodes, Load(share, batch))
        measures["orders_per_s"] = nodes * share / wall_s
        measures["cpu_us_per_order"] = 1e6 * processor_s / (nodes * nodes * share)
    if seconds := settings["steady.seconds"]:
        per_s = settings["steady.orders_per_s"]
        *_, delays = await write(nodes, Load(round(seconds * per_s / nodes), 1, per_s))
        measures |= steady_measures(*delays)
    return measures


def steady_measures(visible_s: Sequence[float], answered_s: Sequence[float]) -> Measures:
    """The measures of orders that fell due one by one."""
    measures: Measures = {}
    for name, delays_s in (("visible", visible_s), ("answered", answered_s)):
        measures[f"{name}_ms"] = [1_000 * delay_s for delay_s in delays_s]
        measures[f"{name}_p99_ms"] = percentile(measures[f"{name}_ms"], 99)
    return measures


def _sleep_until(due_s: float) -> None:
    if (rest_s := due_s - monotonic()) > 0:  # sleep(0) would let other threads run
        sleep(rest_s)


def record(node: int, number: int) -> str:
    """The order that the node writes as its ``number``-th: 100 characters of ASCII, valid JSON."""
    author = (node + 1) * 0x9E3779B1 % (1 << 32)
    side, cents, lots = "BS"[number % 2], 6_400_000 + 3_701 * number % 50_000, 1 + number % 9_973
    return (
        f'{{"author":"{author:08x}","seq":"{number:06d}","market":"BTC-USD","side":"{side}",'
        f'"price":"{cents // 100}.{cents % 100:02d}","lots":"{lots:05d}"}}'
    )


async def _write_pycrdt(nodes: int, load: Load) -> tuple[Any, ...]:
    from pycrdt import Array, Doc

    docs: list[Any] = [Doc() for _ in range(nodes)]
    arrays: list[Any] = [doc.get("records", type=Array) for doc in docs]
    news: list[bytes] = []

    def note(event: Any) -> None:
        if not news:  # otherwise it is called for applied updates
            news.append(event.update)

    _subscriptions = [doc.observe(note) for doc in docs]
    delays_s, start_s, start_processor_s = [], monotonic(), process_time()
    for first in range(0, load.share, load.batch):
        numbers = range(first, min(first + load.batch, load.share))
        for node, doc in enumerate(docs):
            due_s = load.due_s(start_s, first, node, nodes)
            _sleep_until(due_s)
            news.clear()
            arrays[node].extend([record(node, number) for number in numbers])
            for other in docs:
                if other is not doc:
                    other.apply_update(news[0])
            delays_s.append(monotonic() - due_s)
    lists = [array.to_py() for array in arrays]
    assert len(lists[0]) == nodes * load.share and all(one == lists[0] for one in lists)
    spent_s = monotonic() - start_s, process_time() - start_processor_s
    return *spent_s, (delays_s, delays_s)


async def _write_pysyncobj(
    settings: dict[str, Any], folder: Path, nodes: int, load: Load
) -> tuple[Any, ...]:
    # Only on the loopback address: PySyncObj unpickles whatever it receives.
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(nodes)]
    addresses = [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]
    for one in sockets:
        one.close()
    journal = str(folder) if settings["processes"] else None
    settings = {"options": PYSYNCOBJ[settings["system"]], "journal": journal}
    async with open_processes(folder, gb.Genesis("not used", [gb.Market("X")])) as processes:
        running = await all_of([partial(processes.start, f"node-{me}") for me in range(nodes)])

        async def ask_nodes(function: str, **arguments: Any) -> list[Answer]:
            asking = [partial(node.ask, "call", function=f"_rivals:{function}") for node in running]
            return await all_of([partial(ask, me=me, **arguments) for me, ask in enumerate(asking)])

        await ask_nodes("join", addresses=addresses, **settings)
        start_s = monotonic() + START_DELAY_S
        answers = await ask_nodes("write", load=load, start_s=start_s)
    assert len({one["digest"] for one in answers}) == 1, "the lists differ"
    seen_s = [one["seen_s"] for one in answers]
    visible_s = [
        max(times[record(me, number)] for times in seen_s[:me] + seen_s[me + 1 :])
        - load.due_s(start_s, number, me, nodes)
        for number in range(load.share)
        for me in range(nodes)
    ]
    answered_s = [delay_s for one in answers for delay_s in one["answered_s"]]
    wall_s = max(one["done_s"] for one in answers) - start_s
    return wall_s, sum(one["processor_s"] for one in answers), (visible_s, answered_s)


# ==================================================================== in the process of a node

_node: _Node


async def join(_: None, **settings: Any) -> Answer:
    """Be a node; answers when a record of every node has come through the elected leader."""
    global _node
    collect_rarely()
    _node = await trio.to_thread.run_sync(partial(_Node, **settings))
    return {}


async def write(_: None, me: int, load: Sequence[Any], start_s: float) -> Answer:
    """Hand over this node's share; answers when the list is complete."""
    return await trio.to_thread.run_sync(_node.write, Load(*load), start_s)


class _Node:
    """One replicated list. The library's thread calls ``_look`` after each of its ticks."""

    def __init__(self, me: int, addresses: list[str], options: Any, journal: str | None) -> None:
        from pysyncobj import SyncObj, SyncObjConf
        from pysyncobj.batteries import ReplList

        self._me, self._nodes = me, len(addresses)
        self._list: Any = ReplList()
        self._seen_s: list[float] = []  # when each record of the list was first seen in it
        self._answered_s: list[float] = []
        self._expected, self._complete = self._nodes, Event()
        # Node 0 stands for election at once and the others much later, so that the first election
        # succeeds and none follows while a busy machine keeps the leader waiting. No snapshots.
        election_s = (0.4, 0.5) if me == 0 else (10.0, 12.0)
        conf = SyncObjConf(
            autoTickPeriod=0.005,
            bindAddress=addresses[me],
            connectionRetryTime=0.1,
            connectionTimeout=60.0,
            raftMinTimeout=election_s[0],
            raftMaxTimeout=election_s[1],
            leaderFallbackTimeout=60.0,
            logCompactionMinEntries=1 << 30,
            logCompactionMinTime=1 << 30,
            journalFile=journal and f"{journal}/{addresses[me]}.journal",
            **options,
        )
        others = [address for address in addresses if address != addresses[me]]
        self._raft: Any = SyncObj(addresses[me], others, conf=conf, consumers=[self._list])
        self._raft.waitBinded()
        self._raft.addOnTickCallback(self._look)
        self._submit([f"node {me} is there"], monotonic())
        self._complete.wait()

    def write(self, load: Load, start_s: float) -> Answer:
        self._expected += self._nodes * load.share  # others may have begun already
        self._complete.clear()
        self._answered_s.clear()
        mine = [record(self._me, number) for number in range(load.share)]
        _sleep_until(start_s)
        start_processor_s = process_time()
        for first in range(0, load.share, load.batch):
            due_s = load.due_s(start_s, first, self._me, self._nodes)
            _sleep_until(due_s)
            self._submit(mine[first : first + load.batch], due_s)
        self._complete.wait()
        held = self._list.rawData()
        return {
            "digest": sha256("".join(held).encode()).hexdigest(),
            "done_s": self._seen_s[-1],
            "processor_s": self._done_processor_s - start_processor_s,
            "seen_s": dict(zip(held, self._seen_s, strict=True)),
            "answered_s": self._answered_s,
        }

    def _submit(self, mine: list[str], due_s: float) -> None:
        def note(_: object, refusal: int) -> None:
            assert not refusal, f"PySyncObj refused a write: {refusal}"
            self._answered_s.append(monotonic() - due_s)

        if len(mine) == 1:
            self._list.append(mine[0], callback=note)
        else:
            self._list.extend(mine, callback=note)

    def _look(self) -> None:
        held = len(self._list)
        self._seen_s += [monotonic()] * (held - len(self._seen_s))
        if held >= self._expected and not self._complete.is_set():
            self._done_processor_s = process_time()
            self._complete.set()
