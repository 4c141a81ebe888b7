"""Latency of reads directly after a write, on a peer with many resting orders or trades.

The peer's store starts with ``resting`` orders of another author, and ``given`` filled orders of
the peer itself. Before each read, a new order is submitted that crosses the best bid, so the read
must first run the matching engine. Only the read is timed. The same reads are timed in turn on a
peer with few orders.
"""

from __future__ import annotations

import gc
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from statistics import median
from time import perf_counter, time
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import GENESIS, SYMBOL, Log
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import MAX_COMMANDS, Placement
from gossipbook.log.entry import Entry
from gossipbook.replica.stored import Write

SETTINGS: dict[str, Any] = {
    "resting": 1_000_000,
    "given": 1_000,  # the peer's own commands
    "reads": 1_000,  # of each kind
}
MIDDLE, LEVELS = 100_000, 5_000
LOTS = 1_000_000  # per resting order, so that the best bid is never exhausted
READS: dict[str, Callable[[gb.Peer, gb.Receipt], object]] = {
    "best_price_us": lambda peer, _: peer.depth(SYMBOL, 1),
    "depth_us": lambda peer, _: peer.depth(SYMBOL, 20),
    "outcome_us": lambda peer, receipt: peer.outcome(receipt.command_id),
    "trades_us": lambda peer, _: peer.trades(SYMBOL, last=100),
    "position_us": lambda peer, _: peer.position(SYMBOL),
    "fills_us": lambda peer, _: peer.fills(SYMBOL, last=100),
    "closed_us": lambda peer, _: peer.orders(SYMBOL, closed=True, last=100),
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the median time of each kind of read, and the largest slowdown relative to a peer
    with few orders.
    """
    return trio.run(_measure, settings)


async def _measure(settings: dict[str, Any]) -> Measures:
    async with (
        _peer_with(100, 1_000) as small,
        _peer_with(settings["resting"], settings["given"]) as large,
    ):
        gc.collect()
        taken_us: dict[tuple[str, bool], list[float]] = {}
        for _ in range(settings["reads"]):
            for name, read in READS.items():
                for peer in (small, large):
                    receipt = await peer.submit(gb.MarketOrder(SYMBOL, "sell", quantity="0.0001"))
                    start_s = perf_counter()
                    read(peer, receipt)
                    passed_us = 1e6 * (perf_counter() - start_s)
                    taken_us.setdefault((name, peer is large), []).append(passed_us)
    measures = {name: median(taken_us[name, True]) for name in READS}
    times = [measures[name] / median(taken_us[name, False]) for name in READS]
    return measures | {"times_small": max(times)}


@asynccontextmanager
async def _peer_with(resting: int, given: int) -> AsyncIterator[gb.Peer]:
    """Open a peer with a prefilled store. The store has ``resting`` open orders of another author,
    and ``given`` filled orders of the peer itself.
    """
    keypair, store = gb.Keypair.generate(), gb.MemoryStore()
    entries = [
        *_entries(gb.Keypair.generate(), resting, _resting_order),
        *_entries(keypair, given, _crossing_order),
    ]
    async with store.open(GENESIS, keypair.peer_id) as opened:
        await opened.write(Write(entries))
    async with gb.open_peer(GENESIS, keypair, store=store, alone=True) as peer:
        await peer.submit(gb.LimitOrder(SYMBOL, "buy", price=f"{MIDDLE / 100}", quantity=LOTS))
        assert len(peer.trades(SYMBOL)) == given // 2
        assert peer.replica.market(SYMBOL).engine.resting_count == resting + 1
        yield peer


def _resting_order(number: int) -> Placement:
    side, distance = number % 2, 1 + number // 2 % LEVELS
    return Placement(0, side, MIDDLE + (distance if side else -distance), LOTS, GTC)


def _crossing_order(number: int) -> Placement:
    """Return an offer for an even ``number``, and the bid that fills it for an odd one."""
    return Placement(0, 1 - number % 2, MIDDLE, 1, GTC)


def _entries(keypair: gb.Keypair, count: int, order: Callable[[int], Placement]) -> Iterator[Entry]:
    """Yield entries of one author that contain ``count`` orders in total."""
    author, now_ms = Log(keypair), int(time() * 1_000) - 60_000
    for start in range(0, count, MAX_COMMANDS):
        now_ms += 1
        orders = range(start, min(start + MAX_COMMANDS, count))
        yield author.write(now_ms, [order(number) for number in orders])
