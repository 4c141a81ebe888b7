"""A peer with a long log starts again, and goes on under Python's garbage collector.

Each start has a process of its own, so that none inherits the memory of another. The store is that
of a peer that has traded with 15 others. Then the peer takes ``more`` orders from many tasks, while
the collector traverses all its objects.
"""

from __future__ import annotations

import gc
import shutil
import tempfile
from contextlib import closing
from functools import partial
from itertools import islice
from pathlib import Path
from time import perf_counter
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS, GENESIS, SYMBOL, sample_log
from bench.worlds._peer_processes import open_processes
from bench.worlds._platform import resident_bytes
from bench.worlds._requests import Answer, collect_rarely, random_orders
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

SETTINGS: dict[str, Any] = {
    "orders": 100_000,
    "batch": 16,
    "more": 50_000,  # CPython's full collections begin at a quarter more objects
    "directory": "",
}
SHARE = 200  # orders that each of many tasks submits, one after the other


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure with Python's defaults, and with the collector tuned as docs/operations/running.md
    says."""
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        path = Path(name) / "long.db"
        with closing(LogFile(path, GENESIS, AUTHORS[0].peer_id)) as file:
            file.load()
            entries = sample_log(settings["orders"], settings["batch"], seed)
            while some := list(islice(entries, 1_000)):
                file.append(Write(some, clock_high_water=some[-1].hlc))
        file_bytes = path.stat().st_size
        plain, tuned = trio.run(_start_twice, path, settings, seed)
    return {
        **plain,
        "times_tuned": tuned["started_s"] / plain["started_s"],
        "tuned_pause_ms": tuned["pause_ms"],
        "store_bytes_per_order": file_bytes / settings["orders"],
    }


async def _start_twice(path: Path, settings: dict[str, Any], seed: int) -> list[Answer]:
    answers, request = [], {name: settings[name] for name in ("orders", "more")}
    async with open_processes(path.parent, GENESIS) as processes:
        for tuned in (False, True):
            store = shutil.copy(path, path.with_name(f"{tuned}.db"))
            process = await processes.start(f"tuned-{tuned}")
            ask = partial(process.ask, "call", function="restart:start", **request)
            answers.append(await ask(store=str(store), tuned=tuned, seed=seed))
            process.kill()
    return answers


async def start(_: None, store: str, orders: int, more: int, tuned: bool, seed: int) -> Answer:
    """In a process of its own, open a peer on the store, and let it take more orders."""
    gc.set_threshold(700, 10, 10)  # as Python comes
    before_bytes, pauses_s = resident_bytes(), [0.0]
    gc.callbacks.append(lambda phase, _: _note_pause(pauses_s, phase))
    if tuned:
        gc.disable()
    began_s = perf_counter()
    async with gb.open_peer(GENESIS, AUTHORS[0], store=store, alone=True, seed=seed) as peer:
        peer.book(SYMBOL)
        while peer.running.replica.needs_settling:
            await trio.sleep(0.001)
        answer = {"started_s": perf_counter() - began_s, "collector_s": sum(pauses_s)}
        answer["memory_bytes_per_order"] = (resident_bytes() - before_bytes) / orders
        assert len(peer.commands(SYMBOL)) == orders, "not every order is in the book"
        if tuned:
            gc.freeze()
            collect_rarely()
            gc.enable()
        pauses_s[:] = [0.0]
        coming = random_orders(peer, seed)
        async with trio.open_nursery() as nursery:
            for _number in range(0, more, SHARE):
                nursery.start_soon(_submit, peer, list(islice(coming, SHARE)))
        answer["pause_ms"] = 1_000 * max(pauses_s)
    return answer


async def _submit(peer: gb.Peer, orders: list[gb.LimitOrder]) -> None:
    for order in orders:
        await peer.submit(order)


def _note_pause(pauses_s: list[float], phase: str) -> None:
    """Sum up the duration of a collection: minus its start, plus its end."""
    if phase == "start":
        pauses_s.append(-perf_counter())
    else:
        pauses_s[-1] += perf_counter()
