"""Live peers that trade, in one process or in processes of their own, beside other libraries.

Two loads, one after the other, each until all peers hold the same entries and books:

- ``orders``: every peer submits its share at the same moment, as fast as it can;
- ``steady``: the peers take turns and submit orders at a fixed rate, without waiting for earlier
  ones.

Peers in one process are linked by a ``MemoryNetwork``, and share no work: each decodes every run
and checks every signature. Peers in processes have TLS between them and stores on disk. With
another ``system``, gossipbook runs first and then that one, with as many records.
"""

from __future__ import annotations

import gc
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from time import monotonic, process_time
from typing import Any
from unittest import mock

import trio
from trio.testing import MockClock

import gossipbook as gb
import gossipbook.log.entry
from bench.worlds import Measures
from bench.worlds._floor import floor_us
from bench.worlds._peer_processes import open_processes
from bench.worlds._requests import (
    PeerRequests,
    all_of,
    ask_all,
    collect_rarely,
    keypair_of,
    open_linked,
    percentile,
    until_equal,
)
from bench.worlds._rivals import START_DELAY_S, measure_rival, steady_measures

OURS = "gossipbook"
SETTINGS: dict[str, Any] = {
    "system": OURS,  # or one of _rivals.py: "PySyncObj", "pycrdt"
    "peers": 3,
    "processes": False,  # each in its own, over TLS, with a store on disk
    "directory": "",  # where stores are; a temporary folder
    "witnesses": False,  # all peers are
    "clock": "wall",  # "processor": in one process, time passes as if no other program ran
    "orders": 0,  # of each peer
    "batch": 16,  # orders an entry
    "steady": {"orders_per_s": 200.0, "seconds": 0.0},
    "their_batch": 0,  # records a command of another system; 0 for as many as ``batch``
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure gossipbook, and then the other system if there is one."""
    collect_rarely()
    busy = settings["clock"] == "processor" and not settings["processes"]
    clock = processor_clock() if busy else None
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        folder = Path(name)
        ours: Measures = trio.run(_measure, settings, seed, folder, clock=clock)
        if settings["system"] == OURS:
            return {**ours, "times_theirs": None}
        theirs: Measures = trio.run(measure_rival, settings, folder)
        if settings["orders"]:
            theirs["times_theirs"] = ours["orders_per_s"] / theirs["orders_per_s"]
        return dict.fromkeys(ours) | theirs


async def _measure(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    names = [f"peer-{number}" for number in range(settings["peers"])]
    witnesses = [keypair_of(name).peer_id for name in names] if settings["witnesses"] else []
    market = gb.Market("BTC-USD", "0.01", "0.0001")
    genesis = gb.Genesis("bench live", [market], witnesses=witnesses)
    opening = _processes if settings["processes"] else _one_process
    async with opening(genesis, names, folder) as peers:
        await ask_all(peers, "submit", count=32, batch=4, seed=seed + 1_000_000)  # to warm up
        await until_equal(peers)
        measures: Measures = {}
        if settings["orders"]:
            measures |= await _submit_all(peers, settings, seed)
        if settings["steady.seconds"]:
            measures |= await _submit_when_due(peers, settings, seed)
        return measures


async def _submit_all(peers: Sequence[Any], settings: dict[str, Any], seed: int) -> Measures:
    """Let all submit at once; measure the time until all hold all orders, and its cost."""
    share, batch, count = settings["orders"], settings["batch"], settings["peers"]
    await ask_all(peers, "prepare", count=share, seed=seed)
    before = await ask_all(peers, "status")
    entries = before[0]["entries"] + count * -(-share // batch)
    gc.collect()
    start_s = monotonic()
    submitted, held = await all_of(
        [
            partial(ask_all, peers, "submit", count=share, batch=batch),
            partial(ask_all, peers, "hold", entries=entries),
        ]
    )
    wall_s = max(one["settled_s"] for one in held) - start_s
    after = await until_equal(peers)
    assert not any(one["failures"] for one in submitted), submitted
    assert after[0]["commands"] - before[0]["commands"] == count * share
    pairs = zip(before, held, strict=True)
    spent_s = [late["processor_s"] - early["processor_s"] for early, late in pairs]
    processor_s = sum(spent_s) if settings["processes"] else max(spent_s)
    cost_us = 1e6 * processor_s / (count * count * share)
    least_us = floor_us(count, batch, processes=settings["processes"])
    return {
        "orders_per_s": count * share / wall_s,
        "cpu_us_per_order": cost_us,
        "floor_us": least_us,
        "times_floor": cost_us / least_us,
        "peak_mb": max(one["peak_memory_bytes"] for one in after) / 1e6,
    }


async def _submit_when_due(peers: Sequence[Any], settings: dict[str, Any], seed: int) -> Measures:
    """Measure the time from when each order is due until the last of the other peers shows it,
    until it is on its author's disk, and until it is final."""
    count = round(settings["steady.seconds"] * settings["steady.orders_per_s"])
    each_s = len(peers) / settings["steady.orders_per_s"]
    await ask_all(peers, "watch")
    await trio.sleep(1)  # after many replays, a peer delays the next ones
    start_s = monotonic() + START_DELAY_S
    submitting = [
        partial(
            peer.ask,
            "submit",
            count=len(range(number, count, len(peers))),
            orders_per_s=1 / each_s,
            start_s=start_s + number * each_s / len(peers),
            until_final=settings["witnesses"],
            seed=seed,
        )
        for number, peer in enumerate(peers)
    ]
    submitted = await all_of(submitting)
    seen = [one["seen_s"] for one in await ask_all(peers, "seen", count=count)]
    await until_equal(peers)
    visible_s, answered_s = [], []
    for number, (peer, answer) in enumerate(zip(peers, submitted, strict=True)):
        assert not answer["failures"], answer["failures"]
        others = seen[:number] + seen[number + 1 :]
        for seq, index, due_s, returned_s in answer["submits"]:
            name = f"{peer.peer_id.hex()}:{seq}:{index}"
            visible_s.append(max(times[name] for times in others) - due_s)
            answered_s.append(returned_s - due_s)
    measures = steady_measures(visible_s, answered_s)
    if settings["witnesses"]:
        measures["final_s"] = [delay_s for one in submitted for delay_s in one["final_s"]]
        measures["final_p99_s"] = percentile(measures["final_s"], 99)
    return measures


@asynccontextmanager
async def _processes(genesis: gb.Genesis, names: list[str], folder: Path) -> AsyncIterator[Any]:
    async with open_processes(folder, genesis) as processes:
        peers = await all_of([partial(processes.start, name) for name in names])
        await open_linked(peers)
        yield peers
        for peer in peers:
            assert not peer.complaints, f"{peer.name} wrote to stderr:\n{peer.complaints}"


@asynccontextmanager
async def _one_process(genesis: gb.Genesis, names: list[str], _: Path) -> AsyncIterator[Any]:
    network, logs = gb.MemoryNetwork(), gossipbook.log.entry
    alone = mock.patch.object(logs, "MAX_REMEMBERED_BYTES", 0)  # each decodes every run itself
    async with trio.open_nursery() as nursery:
        with alone:
            peers = [PeerRequests(name, genesis, None, nursery) for name in names]
            await open_linked(peers, [{"transport": network.transport(name)} for name in names])
            yield peers
            await ask_all(peers, "leave")
        nursery.cancel_scope.cancel()


def processor_clock() -> MockClock:
    """A clock for trio that advances with this process's work, and jumps when it would sleep."""
    clock = MockClock()
    latest_s, calls = process_time(), 0

    def processor_s() -> float:
        nonlocal latest_s, calls
        calls += 1
        if calls % 8 == 0:  # reading the real clock is slow, and it is asked very often
            latest_s = process_time()
        return latest_s

    clock._real_clock = processor_s  # an attribute so that tests can replace it
    clock.rate, clock.autojump_threshold = 1.0, 0.0
    return clock
