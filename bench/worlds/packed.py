"""What packed history costs: reads of single old orders, and the cache after late resting orders.

Real peers without witnesses run in virtual time. The garbage collector is off during the reads.
"""

import gc
import tempfile
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from random import Random
from statistics import fmean
from time import thread_time
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures, percentile
from bench.worlds._logs import AUTHORS

SETTINGS: dict[str, Any] = {
    "case": "",  # a label for the table
    "orders": 100_000,
    "markets": 10,
    "resting": 0.2,  # the share of the orders that never trade
    "reads": 2_000,
}
ANN, MAKER = AUTHORS[:2]
BATCH = 100
SETTLING_S = 70


def run(settings: dict[str, Any], seed: int) -> Measures:
    measures: Measures = {}
    for story in (_read_old_orders, _merge_late_resting_orders):
        measures |= trio.run(story, settings, Random(seed), clock=MockClock(autojump_threshold=0))
    return measures


async def _read_old_orders(settings: dict[str, Any], random: Random) -> Measures:
    """A program checks its receipts in their sequence, and then at random."""
    symbols = [f"M{number}" for number in range(settings["markets"])]
    genesis = gb.Genesis("packed", [gb.Market(symbol) for symbol in symbols])
    ids: list[gb.OrderId] = []
    async with gb.open_peer(genesis, ANN) as peer:
        for _ in range(settings["orders"] // BATCH):
            orders = [
                _order(random, random.choice(symbols), rests=random.random() < settings["resting"])
                for _ in range(BATCH)
            ]
            ids += [receipt.order_id for receipt in await peer.submit(orders)]
            await trio.sleep(1)
            for order_id in ids[-BATCH:]:
                peer.order(order_id)  # so that no later read has to index the live engine
        in_turn, anywhere = ids[: settings["reads"]], random.choices(ids, k=settings["reads"])
        return {
            "order_us": 1e6 * fmean(_times_s(peer.order, in_turn)),
            "outcome_us": 1e6 * fmean(_times_s(peer.outcome, in_turn)),
            "any_order_ms": 1e3 * percentile(_times_s(peer.order, anywhere), 99),
            "any_outcome_ms": 1e3 * percentile(_times_s(peer.outcome, anywhere), 99),
        }


def _times_s(read: Callable[[gb.OrderId], object], ids: Sequence[gb.OrderId]) -> list[float]:
    times_s = []
    gc.disable()
    try:
        for order_id in ids:
            began_s = thread_time()
            found = read(order_id)
            times_s.append(thread_time() - began_s)
            assert found is not None, f"{order_id} is unknown"
    finally:
        gc.enable()
    return times_s


async def _merge_late_resting_orders(settings: dict[str, Any], random: Random) -> Measures:
    """A maker's old resting orders reach Ann, whose own left none resting."""
    genesis, network = gb.Genesis("packed", [gb.Market("TEA")]), gb.MemoryNetwork()
    crossing = [gb.LimitOrder("TEA", side, price=50, quantity=1) for side in ("buy", "sell")]
    with tempfile.TemporaryDirectory() as folder:
        store, cache = Path(folder, "ann.db"), Path(folder, "ann.db.cache")

        def open_ann() -> AbstractAsyncContextManager[gb.Peer]:
            return gb.open_peer(
                genesis, ANN, store=store, transport=network.transport(), alone=True
            )

        async with (
            open_ann() as ann,
            gb.open_peer(genesis, MAKER, transport=network.transport(), alone=True) as maker,
        ):
            for _ in range(int(settings["resting"] * settings["orders"]) // BATCH):
                await maker.submit([_order(random, "TEA", rests=True) for _ in range(BATCH)])
            for _ in range(settings["orders"] // BATCH):
                await trio.sleep(1)
                await ann.submit(crossing * (BATCH // 2))
            maker.join(ann.address or "")
            await gb.wait_until_equal([ann, maker])
        healed_bytes = cache.stat().st_size
        cache.unlink()
        async with open_ann():
            await trio.sleep(SETTLING_S)
        return {
            "healed_cache_mb": healed_bytes / 1e6,
            "healed_cache_times": healed_bytes / cache.stat().st_size,
        }


def _order(random: Random, symbol: str, *, rests: bool) -> gb.LimitOrder:
    if rests:
        return gb.LimitOrder(symbol, "sell", price=random.randrange(200, 1_200), quantity=1)
    price, quantity = random.randint(90, 110), random.randint(1, 9)
    if random.random() < 0.5:
        return gb.LimitOrder(symbol, "buy", price=price, quantity=quantity)
    return gb.LimitOrder(symbol, "sell", price=price, quantity=quantity)
