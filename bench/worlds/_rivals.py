"""A baseline: the loads of ``live`` on PySyncObj (Raft), which does not sign, encrypt or match.

It replicates a list, with one process per node. A request is one command with ``batch`` records. It
completes when a majority has committed it and the requesting node has applied it. Nodes take no
snapshots, whereas gossipbook does create its checkpoints.

PySyncObj's journal is a memory-mapped file that is synced only on close, so a commit does not
survive a power failure. With ``durable``, ``_Node`` adds the durability that Raft requires and that
gossipbook's store provides: each node syncs its journal, once per tick, before it acknowledges
entries.

A record is one limit order as 100 bytes of text, because PySyncObj pickles bytes more slowly.
"""

import socket
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from hashlib import sha256
from importlib.util import find_spec
from itertools import cycle, islice
from pathlib import Path
from threading import Semaphore
from time import monotonic, process_time, sleep
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures, MissingFeature
from bench.worlds._loads import Flood, Steady, flood_measures, steady_measures
from bench.worlds._peer_processes import open_processes
from bench.worlds._requests import POLL_S, Answer, gather, tune_gc

PREPARED_RECORDS = 4_096
LARGE_BUFFERS = {"sendBufferSize": 1 << 20, "recvBufferSize": 1 << 20}
PYSYNCOBJ: dict[str, dict[str, Any]] = {
    "PySyncObj": {},  # the library's defaults
    # For throughput: the leader sends what has accumulated every 10 ms, not every 100 ms. The
    # period also limits the time for sending, and a shorter one lowers the rate of a long run.
    "PySyncObj, tuned": {"appendEntriesPeriod": 0.01, "autoTickPeriod": 0.001, **LARGE_BUFFERS},
    # For latency: the leader sends each command at once.
    "PySyncObj, prompt": {"appendEntriesUseBatch": False, **LARGE_BUFFERS},
}


async def measure_rival(settings: dict[str, Any], folder: Path) -> Measures:
    """Run the loads of ``live`` on another system. Raises MissingFeature if it is not installed."""
    system = settings["system"]
    if system not in PYSYNCOBJ:
        raise gb.UsageError(
            f"unknown system {system!r}; use one of gossipbook, floor, {', '.join(PYSYNCOBJ)}"
        )
    if find_spec("pysyncobj") is None:
        raise MissingFeature(f"{system}, which is not installed; run pip install --group bench")
    return await _measure_pysyncobj(settings, folder)


def record(node: int, number: int) -> str:
    """Return a node's ``number``-th order, as 100 ASCII characters of JSON."""
    author = (node + 1) * 0x9E3779B1 % (1 << 32)
    side, cents, lots = "BS"[number % 2], 6_400_000 + 3_701 * number % 50_000, 1 + number % 9_973
    return (
        f'{{"author":"{author:08x}","seq":"{number:06d}","market":"BTC-USD","side":"{side}",'
        f'"price":"{cents // 100}.{cents % 100:02d}","lots":"{lots:05d}"}}'
    )


def _endless_records(node: int) -> Iterator[str]:
    return cycle([record(node, number) for number in range(PREPARED_RECORDS)])


def _sleep_until(due_s: float) -> None:
    if (rest_s := due_s - monotonic()) > 0:  # sleep(0) would let other threads run
        sleep(rest_s)


async def _measure_pysyncobj(settings: dict[str, Any], folder: Path) -> Measures:
    # Listen on loopback only: PySyncObj unpickles any data that it receives.
    nodes = range(settings["peers"])
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in nodes]
    addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in sockets]
    for listener in sockets:
        listener.close()
    journals = str(folder) if settings["durable"] else None
    async with open_processes(folder, gb.Genesis("not used", [gb.Market("X")])) as processes:
        running = await gather([partial(processes.start, f"node-{me}") for me in nodes])

        async def ask_nodes(method: str, **arguments: Any) -> list[Answer]:
            arguments |= {"function": "_rivals:call_node", "method": method}
            return await gather([partial(node.ask, "call", **arguments) for node in running])

        options = PYSYNCOBJ[settings["system"]]
        joining = {"addresses": addresses, "options": options, "journals": journals}
        joining["function"] = "_rivals:join"
        await gather([partial(running[me].ask, "call", me=me, **joining) for me in nodes])
        measures: Measures = {}
        written = len(nodes)
        if settings["steady.seconds"]:
            steady = Steady.of(settings)
            measures |= _steady_measures(steady, await ask_nodes("steady", load=steady))
            written += len(nodes) * steady.share
        if settings["flood.seconds"]:
            load = Flood.of(settings)
            measures |= flood_measures(load, await ask_nodes("flood", load=load))
            written += measures["orders"]
        digests = {answer["digest"] for answer in await ask_nodes("digest", length=written)}
        assert len(digests) == 1, "the replicated lists differ"
    return measures


def _steady_measures(load: Steady, answers: Sequence[Answer]) -> Measures:
    seen_s = [answer["seen_s"] for answer in answers]
    visible_s = [
        max(times[record(me, number)] for times in seen_s[:me] + seen_s[me + 1 :])
        - load.due_s(me, number)
        for number in range(load.share)
        for me in range(load.nodes)
    ]
    return steady_measures(visible_s, answers)


# ==================================================================== in the process of a node

_node: _Node


async def join(_: None, **settings: Any) -> Answer:
    """Start this process's node, and wait until one record from every node has been replicated."""
    global _node
    tune_gc()
    _node = await trio.to_thread.run_sync(partial(_Node, **settings))
    return {}


async def call_node(_: None, method: str, **arguments: Any) -> Answer:
    """Call a method of this process's node."""
    call: Callable[..., Answer] = getattr(_node, method)
    return await trio.to_thread.run_sync(partial(call, **arguments))


class _Node:
    """A PySyncObj node with a replicated list. Command and tick callbacks run in its thread."""

    def __init__(self, me: int, addresses: list[str], options: Any, journals: str | None) -> None:
        from pysyncobj import SyncObj, SyncObjConf
        from pysyncobj.batteries import ReplList

        self._me, self._nodes = me, len(addresses)
        self._list: Any = ReplList()
        # Node 0 has a much shorter election timeout than the others. The first election then
        # succeeds, and a leader that is delayed by machine load does not trigger another.
        election_s = (0.4, 0.5) if me == 0 else (10.0, 12.0)
        conf = SyncObjConf(
            bindAddress=addresses[me],
            connectionRetryTime=0.1,
            connectionTimeout=60.0,
            raftMinTimeout=election_s[0],
            raftMaxTimeout=election_s[1],
            leaderFallbackTimeout=60.0,
            logCompactionMinEntries=1 << 30,
            logCompactionMinTime=1 << 30,
            journalFile=journals and f"{journals}/node-{me}.journal",
            **options,
        )
        others = addresses[:me] + addresses[me + 1 :]
        self._raft: Any = SyncObj(addresses[me], others, conf=conf, consumers=[self._list])
        if journals:  # the library has no public access to these
            journal, transport = self._raft._SyncObj__raftLog, self._raft._SyncObj__transport
            self._raft.addOnTickCallback(GroupCommit(journal, transport).sync)
        self._list.append(f"node {me} is there")
        self._wait_for_length(self._nodes)

    def steady(self, load: Sequence[Any]) -> Answer:
        """Write this node's records on schedule, and wait for the records of all nodes."""
        steady, final_s = Steady(*load), []
        seen_s: list[float] = []  # when each record first appeared in the list

        def record_arrivals() -> None:
            seen_s.extend([monotonic()] * (len(self._list) - len(seen_s)))

        def record_commit(due_s: float, _: object, error: int) -> None:
            assert not error, f"PySyncObj refused a write: {error}"
            final_s.append(monotonic() - due_s)

        self._raft.addOnTickCallback(record_arrivals)
        began_cpu_s = process_time()
        for number in range(steady.share):
            _sleep_until(due_s := steady.due_s(self._me, number))
            self._list.append(record(self._me, number), callback=partial(record_commit, due_s))
        while len(seen_s) < self._nodes * (1 + steady.share):
            sleep(POLL_S)
        self._raft.removeOnTickCallback(record_arrivals)
        return {
            "cpu_s": process_time() - began_cpu_s,
            "seen_s": dict(zip(self._list.rawData(), seen_s, strict=True)),
            "final_s": final_s,
        }

    def flood(self, load: Sequence[Any]) -> Answer:
        """Keep requests in flight until ``load.end_s``, then wait for the last one to commit."""
        batch, in_flight, start_s, end_s = load
        records, latencies_s, ended = _endless_records(self._me), [], Semaphore(0)

        def request() -> None:
            self._list.extend(list(islice(records, batch)), callback=partial(finish, monotonic()))

        def finish(began_s: float, _: object, error: int) -> None:
            assert not error, f"PySyncObj refused a write: {error}"
            latencies_s.append((now_s := monotonic()) - began_s)
            if now_s < end_s:
                request()
            else:
                ended.release()

        _sleep_until(start_s)
        began_cpu_s = process_time()
        for _ in range(in_flight):
            request()
        for _ in range(in_flight):
            ended.acquire()
        cpu_s = process_time() - began_cpu_s
        return {"latencies_s": latencies_s, "done_s": monotonic(), "cpu_s": cpu_s}

    def digest(self, length: int) -> Answer:
        """Wait until the list has ``length`` records, and return its hash."""
        self._wait_for_length(length)
        assert len(self._list) == length
        return {"digest": sha256("".join(self._list.rawData()).encode()).hexdigest()}

    def _wait_for_length(self, length: int) -> None:
        while len(self._list) < length:
            sleep(POLL_S)


class GroupCommit:
    """Group commit for PySyncObj: delays a follower's acknowledgements until its journal is synced.

    ``sync`` runs in every tick, between appending commands and reading acknowledgements. So the
    leader's own copy is also durable before that copy counts towards a majority.
    """

    def __init__(self, journal: Any, transport: Any) -> None:
        self._journal, self._synced_length = journal, 0
        self._held: list[tuple[Any, Answer]] = []
        self._send, transport.send = transport.send, self._send_or_hold

    def sync(self) -> None:
        """Sync the journal to disk if it has grown, then send the delayed acknowledgements."""
        if len(self._journal) != self._synced_length:
            self._journal.flush()
            self._synced_length = len(self._journal)
        while self._held:
            self._send(*self._held.pop(0))

    def _send_or_hold(self, node: Any, message: Answer) -> Any:
        if message["type"] != "next_node_idx":
            return self._send(node, message)
        self._held.append((node, message))
        return True
