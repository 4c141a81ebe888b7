"""Start time of a peer with a long log, and its garbage collection pauses afterwards.

Each start runs in a new process, so that memory measures are independent. The store holds the
entries of 16 authors. After the start, many tasks submit ``more`` orders, which triggers a full
garbage collection.
"""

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
from bench.worlds._requests import Answer, random_orders, tune_gc
from gossipbook.experiments.worlds._platform import resident_bytes
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

SETTINGS: dict[str, Any] = {
    "orders": 100_000,
    "batch": 16,
    "more": 50_000,  # CPython runs a full collection after 25 % growth in objects
    "directory": "",
}
ORDERS_PER_TASK = 200  # submitted sequentially


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure a restart twice: with the default garbage collector settings, and with the settings
    recommended in docs/operations/running.md.
    """
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        path = Path(name) / "long.db"
        with closing(LogFile(path, GENESIS, AUTHORS[0].peer_id)) as file:
            file.load()
            entries = sample_log(settings["orders"], settings["batch"], seed)
            while chunk := list(islice(entries, 1_000)):
                file.append(Write(chunk, clock_high_water=chunk[-1].hlc))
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
    """Open a peer on the store and submit ``more`` orders. Runs in a child process."""
    gc.set_threshold(700, 10, 10)  # CPython's defaults
    before_bytes, pauses_s = resident_bytes(), [0.0]
    gc.callbacks.append(lambda phase, _: _record_pause(pauses_s, phase))
    if tuned:
        gc.disable()
    began_s = perf_counter()
    async with gb.open_peer(GENESIS, AUTHORS[0], store=store, alone=True, seed=seed) as peer:
        peer.book(SYMBOL)
        while peer.running.replica.has_pending_work:
            await trio.sleep(0.001)
        answer = {"started_s": perf_counter() - began_s, "collector_s": sum(pauses_s)}
        answer["memory_bytes_per_order"] = (resident_bytes() - before_bytes) / orders
        assert len(peer.commands(SYMBOL)) == orders, "not every order is in the book"
        if tuned:
            gc.freeze()
            tune_gc()
            gc.enable()
        pauses_s[:] = [0.0]
        stream = random_orders(peer, seed)
        async with trio.open_nursery() as nursery:
            for _number in range(0, more, ORDERS_PER_TASK):
                nursery.start_soon(_submit, peer, list(islice(stream, ORDERS_PER_TASK)))
        answer["pause_ms"] = 1_000 * max(pauses_s)
    return answer


async def _submit(peer: gb.Peer, orders: list[gb.LimitOrder]) -> None:
    for order in orders:
        await peer.submit(order)


def _record_pause(pauses_s: list[float], phase: str) -> None:
    """Record the duration of each garbage collection in ``pauses_s``. The "start" phase appends the
    negated current time, and the "stop" phase adds the current time to that item.
    """
    if phase == "start":
        pauses_s.append(-perf_counter())
    else:
        pauses_s[-1] += perf_counter()
