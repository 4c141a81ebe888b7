"""The whole run of a job that has ordered once a minute, each time in a fresh container.

Such a run finds no pen, and so begins a log. The earlier runs' entries are signed directly. Both
peers have file stores, and run in virtual time, so that no work leaves this thread.
"""

import gc
import logging
import tempfile
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from random import Random
from statistics import median
from time import process_time
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS, EPOCH_MS, GENESIS, SYMBOL, write_store
from gossipbook.book.payload import Placement, encode_payload
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, Entry, sign_entry
from gossipbook.log.ids import further_log

SETTINGS: dict[str, Any] = {
    "logs": 10_000,
    "tries": 3,  # runs; the median counts
}
KEYS = {"job": AUTHORS[0], "host": AUTHORS[1]}
GAP_S = 60
LINK = gb.Link(latency=0.02)


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the CPU time and the traffic of both peers, while the job opens, orders and closes."""
    logging.disable(logging.WARNING)
    try:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            _write_stores(folder, settings["logs"], seed)
            clock = MockClock(autojump_threshold=0)
            return trio.run(_measure, folder, settings["tries"], seed, clock=clock)
    finally:
        logging.disable(logging.NOTSET)


async def _measure(folder: Path, tries: int, seed: int) -> Measures:
    network = gb.MemoryNetwork(link=LINK, seed=seed)

    def opened(name: str, *bootstrap: str) -> AbstractAsyncContextManager[gb.Peer]:
        store, transport = folder / f"{name}.db", network.transport(name)
        return gb.open_peer(
            GENESIS, KEYS[name], store=store, transport=transport, bootstrap=bootstrap, seed=seed
        )

    times_s, sizes_bytes = [], []
    async with opened("host") as host:
        for number in range(1 + tries):  # the first run writes the cache
            await trio.sleep(GAP_S)
            network._pens.cut_power()
            gc.collect()
            began_s, began_bytes = process_time(), network.counters.message_bytes
            async with opened("job", "host") as job:
                order = gb.LimitOrder(SYMBOL, "buy", price=1 + number, quantity=1)
                receipt = await job.submit(order)
            times_s.append(process_time() - began_s)
            sizes_bytes.append(network.counters.message_bytes - began_bytes)
            assert host.order(receipt.order_id) is not None, "the job has left without delivering"
    return {"run_ms": 1e3 * median(times_s[1:]), "run_bytes": median(sizes_bytes[1:])}


def _write_stores(folder: Path, log_count: int, seed: int) -> None:
    entries = [*earlier_runs(log_count, Random(seed))]
    for name, key in KEYS.items():
        write_store(folder / f"{name}.db", GENESIS, entries, key)


def earlier_runs(count: int, random: Random) -> Iterator[Entry]:
    """Yield the only entry of each of the job's logs. Its orders trade with each other."""
    job = KEYS["job"]
    for number in range(count):
        yield sign_entry(
            job,
            network_id=GENESIS.network_id,
            log=further_log(job.peer_id, count=number, random=random.randbytes(16)),
            seq=0,
            prev=NO_ENTRY,
            hlc=hlc_at(EPOCH_MS - (count - number) * GAP_S * 1_000),
            payload=encode_payload([Placement(0, number % 2, 50, 1, 0)], [1 + number]),
        )
