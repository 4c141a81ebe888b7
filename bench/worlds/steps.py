"""The longest step for which a peer blocks its event loop, in each situation that grows with size.

Real peers run on a memory network in virtual time. Only the steps of Ann's peer and program count.
The garbage collector is off, since it would charge her for the objects of all peers.
"""

import gc
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from random import Random
from statistics import median
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS
from bench.worlds._orders import ORDER, crossing_order
from bench.worlds._step_meter import StepMeter

SETTINGS: dict[str, Any] = {
    "orders": 10_000,
    "tries": 3,  # of the steps that can be repeated; the median counts
}
ANN, BOB, HOST = AUTHORS[:3]
TEA = gb.Market("TEA")
LINK = gb.Link(latency=(0.01, 0.012), bandwidth=2e6, tcp=True)
UNFILLED = gb.LimitOrder("TEA", "buy", price=1, quantity=1, time_in_force="ioc")
BATCH = 50
PACKED_WITHIN = 4  # commands for each resting order, of which a segment has three
ORDERS_PER_MARKET = 100
POLL_S = 0.01
SETTLING_S = 5
CUTS_S = 70  # a replay hashes the book for each recent second that it passes

_is_anns = ContextVar("is_anns", default=True)


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the longest step of each situation, in milliseconds."""
    stories = _Stories(settings["orders"], settings["tries"], seed)
    logging.disable(logging.WARNING)
    gc.disable()
    try:
        trio.run(stories.play, clock=MockClock(autojump_threshold=0))
    finally:
        gc.enable()
        logging.disable(logging.NOTSET)
    return {f"{name}_ms": 1_000 * median(steps) for name, steps in stories.steps_s.items()}


class _Stories:
    """Plays each story in a network of its own, and collects the longest steps by name."""

    def __init__(self, order_count: int, tries: int, seed: int) -> None:
        self.steps_s: dict[str, list[float]] = {}
        self._order_count = order_count
        self._tries = tries
        self._seed = seed
        self._random = Random(seed)

    async def play(self) -> None:
        sealed = gb.Genesis("steps", [TEA], witnesses=[ANN.peer_id])
        closes = datetime(2099, 1, 1, tzinfo=UTC)
        rounds = [
            gb.Market(f"TEA-{number}", closes=closes)
            for number in range(self._order_count // ORDERS_PER_MARKET)
        ]
        markets = [gb.Market(market.symbol) for market in rounds]
        for story, genesis in (
            (self._long_history, gb.Genesis("steps", [TEA])),
            (self._old_book, gb.Genesis("steps", [TEA])),
            (self._many_markets, gb.Genesis("steps", markets)),
            (self._slow_disk, gb.Genesis("steps", [TEA])),
            (self._large_book, sealed),
            (self._outage, gb.Genesis("steps", [TEA], witnesses=[HOST.peer_id])),
            (self._timed_markets, gb.Genesis("steps", [TEA, *rounds], witnesses=[ANN.peer_id])),
        ):
            async with trio.open_nursery() as nursery:
                await story(_Network(nursery, genesis, self._seed))
                nursery.cancel_scope.cancel()
            gc.collect()

    async def _long_history(self, network: _Network) -> None:
        """Ann and Bob trade apart, and heal. Then laptops return, each with one old order."""
        keys = [gb.Keypair.from_seed(number.to_bytes(32)) for number in range(2 * self._tries)]
        laptops = [await network.start(key) for key in keys]
        for laptop in laptops:
            await laptop.submit(crossing_order(self._random))
        store = gb.MemoryStore()
        ann, bob = await network.start(ANN, store), await network.start(BOB)
        await self._trade(ann, bob)
        await trio.sleep(CUTS_S)
        async with ann.subscribe("TEA", history=False), self._measure_replay("heal", ann):
            await network.fetch(ann, bob)
        for _ in range(self._tries):
            async with self._measure_replay("late", ann):
                await network.fetch(ann, laptops.pop())
            async with (
                ann.subscribe("TEA", history=False),
                self._measure_replay("late_subscribed", ann),
            ):
                await network.fetch(ann, laptops.pop())
        async with self._measure("subscribe"), ann.subscribe("TEA"):
            pass
        async with self._measure("history"):
            assert ann.history("TEA").events
        await network.stop(ann)
        async with self._measure("open"):
            (await network.start(ANN, store)).depth("TEA")

    async def _old_book(self, network: _Network) -> None:
        """Without witnesses, Ann trades beside her resting orders. Then Bob brings an old one."""
        bob = await network.start(BOB)
        await bob.submit(ORDER)
        await trio.sleep(1)
        ann = await network.start(ANN)
        for _ in range(self._order_count // BATCH):
            prices = self._random.choices(range(200, 1_200), k=BATCH)
            await ann.submit([gb.LimitOrder("TEA", "sell", price=at, quantity=1) for at in prices])
            await trio.sleep(0.01)
        await trio.sleep(CUTS_S)
        async with self._measure("packing"):
            for _ in range(PACKED_WITHIN * self._order_count // BATCH):
                await ann.submit([UNFILLED] * BATCH)
                await trio.sleep(0.01)
        await trio.sleep(CUTS_S)
        async with self._measure_replay("swap", ann):
            await network.fetch(ann, bob)
            assert ann.root

    async def _many_markets(self, network: _Network) -> None:
        """Without witnesses, Ann trades in many markets. Then Bob brings an old order in each."""
        bob = await network.start(BOB)
        symbols = [market.symbol for market in bob.genesis.markets]
        late = [replace(ORDER, market=symbol) for symbol in symbols]
        for at in range(0, len(late), BATCH):
            await bob.submit(late[at : at + BATCH])
        await trio.sleep(1)
        ann = await network.start(ANN)
        for symbol in symbols * (ORDERS_PER_MARKET // BATCH):
            await ann.submit([replace(UNFILLED, market=symbol)] * BATCH)
            await trio.sleep(0.01)
        await trio.sleep(CUTS_S)
        async with self._measure_replay("late_markets", ann):
            await network.fetch(ann, bob)

    async def _slow_disk(self, network: _Network) -> None:
        """While Ann's store writes her order, all of Bob's newer ones arrive."""
        store = gb.MemoryStore(write_s=SETTLING_S + POLL_S * self._order_count / BATCH)
        ann, bob = await network.start(ANN, store), await network.start(BOB)
        bob.join(ann.address or "")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ann.submit, ORDER)
            for _ in range(self._order_count // BATCH):
                await trio.sleep(POLL_S)
                await bob.submit([UNFILLED] * BATCH)
            async with self._measure_replay("own_order", ann):
                while not ann.orders():
                    await trio.sleep(1)

    async def _large_book(self, network: _Network) -> None:
        """Ann is the sole witness, and trades beside Bob's orders, which then expire together."""
        store = gb.MemoryStore()
        ann, bob = await network.start(ANN, store), await network.start(BOB)
        bob.join(ann.address or "")
        end = ann.now() + timedelta(seconds=120 + self._order_count // 200)
        for _ in range(self._order_count // BATCH):
            prices = self._random.choices(range(200, 1_200), k=BATCH)
            await bob.place(
                [gb.LimitOrder("TEA", "sell", price=at, quantity=1, expires=end) for at in prices]
            )
        await network.stop(bob)
        async with self._measure("checkpoint"):
            previous = ann.checkpoint
            while ann.checkpoint == previous:
                await ann.place([UNFILLED] * 5 * BATCH)
            await trio.sleep(SETTLING_S)
        await network.stop(ann)
        async with self._measure("open_book"):
            ann = await network.start(ANN, store)
            await ann.place(ORDER)
        await self._read_and_requote(ann)
        assert ann.now() < end, "the orders have expired too early"
        async with ann.subscribe("TEA", history=False):
            async with self._measure("expiry"):
                await trio.sleep((end - ann.now()).total_seconds() + SETTLING_S)
            async with self._measure("after_expiry"):
                await ann.place(ORDER)

    async def _read_and_requote(self, ann: gb.Peer) -> None:
        for _ in range(self._tries):
            async with self._measure("place"):
                await ann.place(ORDER)
            async with self._measure("book"):
                assert ann.book("TEA").best_ask
            async with self._measure("own_orders"):
                assert ann.orders()
            async with self._measure("cancel"):
                await ann.cancel_orders()

    async def _outage(self, network: _Network) -> None:
        """Ann requotes beside Bob's orders, while the sole witness is away."""
        ann, bob = await network.start(ANN), await network.start(BOB)
        await self._trade(bob)
        await network.fetch(ann, bob)
        for _ in range(self._tries):
            await ann.submit(ORDER)
            async with self._measure("outage_cancel"):
                await ann.cancel_orders()

    async def _timed_markets(self, network: _Network) -> None:
        """Ann is the sole witness, and trades beside idle markets that have hours."""
        ann = await network.start(ANN)
        async with ann.subscribe("TEA"):
            for _ in range(self._tries):
                async with self._measure("hours"):
                    await ann.place(ORDER)

    async def _trade(self, *authors: gb.Peer) -> None:
        for number in range(self._order_count // BATCH):
            orders = [crossing_order(self._random) for _ in range(BATCH)]
            await authors[number % len(authors)].submit(orders)
            await trio.sleep(0.01)

    @asynccontextmanager
    async def _measure_replay(self, name: str, ann: gb.Peer) -> AsyncIterator[None]:
        """Measure a deep replay, and fail if Ann has put it off, which would look fast."""
        before = ann.replica.undone_count
        async with self._measure(name):
            yield
            undone = ann.replica.undone_count - before
            assert undone >= self._order_count // 4, f"{name}: only {undone} orders were replayed"
            assert not ann.replica.has_pending_work, f"{name}: the replay has not ended"

    @asynccontextmanager
    async def _measure(self, name: str) -> AsyncIterator[None]:
        meter = StepMeter(lambda task: task.context.get(_is_anns, True))
        trio.lowlevel.add_instrument(meter)
        await trio.lowlevel.checkpoint()
        yield
        await trio.lowlevel.checkpoint()
        trio.lowlevel.remove_instrument(meter)
        self.steps_s.setdefault(name, []).append(meter.longest_s)


class _Network:
    """Peers that start without links, and stop in any sequence."""

    def __init__(self, nursery: trio.Nursery, genesis: gb.Genesis, seed: int) -> None:
        self._nursery = nursery
        self._genesis = genesis
        self._seed = seed
        self._network = gb.MemoryNetwork(link=LINK, seed=seed)
        self._stops: dict[gb.PeerId, trio.Event] = {}

    async def start(self, key: gb.Keypair, store: gb.MemoryStore | None = None) -> gb.Peer:
        stop = self._stops[key.peer_id] = trio.Event()

        async def hold(task_status: trio.TaskStatus[gb.Peer]) -> None:
            _is_anns.set(key is ANN)
            transport = self._network.transport()
            async with gb.open_peer(
                self._genesis, key, store=store, transport=transport, alone=True, seed=self._seed
            ) as peer:
                task_status.started(peer)
                await stop.wait()

        started = await self._nursery.start(hold)
        assert isinstance(started, gb.Peer)
        return started

    async def stop(self, peer: gb.Peer) -> None:
        self._stops.pop(peer.peer_id).set()
        await trio.sleep(SETTLING_S)

    async def fetch(self, peer: gb.Peer, source: gb.Peer) -> None:
        """Let ``peer`` fetch and match the entries of ``source``, which then stops."""
        entry_count = peer.replica.entry_count + source.replica.entry_count
        source.join(peer.address or "")
        while peer.replica.entry_count < entry_count:
            await trio.sleep(POLL_S)
        await self.stop(source)
        peer.depth(self._genesis.markets[0].symbol)
