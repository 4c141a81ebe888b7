"""The CPU time for which a peer without witnesses starts from a file store, in three shapes.

Each store is written directly, and opened in virtual time, so that no work leaves this thread.
"""

import gc
import logging
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random
from statistics import median
from time import process_time
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS, EPOCH_MS, GENESIS, SYMBOL, Log, sample_log, write_store
from gossipbook.book.payload import Placement
from gossipbook.log.entry import Entry

SETTINGS: dict[str, Any] = {
    "orders": 10_000,
    "tries": 5,  # visits; the median counts
}
OWNER = AUTHORS[0]
BATCH = 100
ORDERS_PER_KEY = 20
ORDERS_PER_MARKET = 100
GAP_MS = 1_000
LINK = gb.Link(latency=(0.02, 0.04))


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the time of two starts without a cache, and that of a visit with one."""
    count = settings["orders"]
    markets = [gb.Market(f"TEA-{number}") for number in range(count // ORDERS_PER_MARKET)]
    many = gb.Genesis("starts", markets)
    logging.disable(logging.WARNING)
    try:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            write_store(
                folder / "batches.db", GENESIS, sample_log(count, BATCH, seed, gap_ms=GAP_MS)
            )
            write_store(folder / "markets.db", many, _scattered(many, count, Random(seed)))
            return trio.run(
                _measure, folder, many, settings, seed, clock=MockClock(autojump_threshold=0)
            )
    finally:
        logging.disable(logging.NOTSET)


async def _measure(folder: Path, many: gb.Genesis, settings: dict[str, Any], seed: int) -> Measures:
    count = settings["orders"]
    await trio.sleep(count * GAP_MS / 1_000)
    await _start_s(GENESIS, folder / "empty.db")  # so that no import is timed
    return {
        "batches_us": 1e6 * await _start_s(GENESIS, folder / "batches.db") / count,
        "markets_us": 1e6 * await _start_s(many, folder / "markets.db") / count,
        "visit_ms": 1e3 * await _visit_s(folder, count, settings["tries"], seed),
    }


async def _start_s(genesis: gb.Genesis, store: Path) -> float:
    gc.collect()
    began_s = process_time()
    async with gb.open_peer(genesis, OWNER, store=store, alone=True, clock=_clock) as peer:
        assert peer.root and not peer.replica.has_pending_work
        return process_time() - began_s


async def _visit_s(folder: Path, count: int, tries: int, seed: int) -> float:
    """Return the time of both peers while a job opens, catches up, orders and closes."""
    log, host = Log(OWNER), AUTHORS[1]
    earlier = [
        log.write(EPOCH_MS + number * GAP_MS, [Placement(0, number % 2, 50, 1, 0)])
        for number in range(count)
    ]
    write_store(folder / "job.db", GENESIS, earlier)
    write_store(folder / "host.db", GENESIS, earlier, host)
    del earlier
    network, times_s = gb.MemoryNetwork(link=LINK, seed=seed), []

    def opened(name: str, key: gb.Keypair, *bootstrap: str) -> Any:
        store, transport = folder / f"{name}.db", network.transport(name)
        return gb.open_peer(
            GENESIS, key, store=store, transport=transport, bootstrap=bootstrap, clock=_clock
        )

    async with opened("host", host):
        for _ in range(1 + tries):  # the first one writes the cache
            await trio.sleep(60)
            gc.collect()
            began_s = process_time()
            async with opened("job", OWNER, "host") as job:
                await job.wait_until_caught_up()
                await job.submit(gb.LimitOrder(SYMBOL, "buy", price=1, quantity=1))
            times_s.append(process_time() - began_s)
    return median(times_s[1:])


def _scattered(genesis: gb.Genesis, count: int, random: Random) -> Iterator[Entry]:
    """Yield single orders of many keys, each in any market."""
    seeds = [number.to_bytes(32) for number in range(count // ORDERS_PER_KEY)]
    logs = [Log(gb.Keypair.from_seed(seed), genesis) for seed in seeds]
    for number in range(count):
        order = Placement(random.randrange(len(genesis.markets)), random.randrange(2), 50, 1, 0)
        yield random.choice(logs).write(EPOCH_MS + number * GAP_MS, [order])


def _clock() -> float:
    return EPOCH_MS / 1_000 + trio.current_time()
