"""Growth: the cost of a workload at ten times the size, relative to its cost at ``size``.

Real peers run in virtual time. A workload takes a size and a meter, and returns the cost of each of
its variants. The benchmark's meter is CPU time; tests pass one that counts executed lines.
"""

import gc
from collections.abc import Awaitable, Callable
from datetime import timedelta
from functools import partial
from itertools import product
from tempfile import TemporaryDirectory
from time import process_time
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from gossipbook.book.matching import MatchingEngine

SETTINGS: dict[str, Any] = {
    "size": 500,  # orders
    "revisions": 60,
    "tries": 3,  # the lowest cost of each variant counts
}
SYMBOL = "TEA"
MARKET = gb.Market(SYMBOL, funds=gb.Funds(quantity=10**6, cash=10**9))
KEYS = [gb.Keypair.from_seed(bytes([number]) * 32) for number in (1, 2)]
BATCH = 250
EXPIRY_GAP_S = 0.02
READ_COUNT = 15
LATEST_REVISIONS = 24  # a multiple of the kinds of revision, and of a batch of pruning

Meter = Callable[[], float]
Workload = Callable[[int, Meter], Awaitable[dict[str, float]]]


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the ratio of each workload's worst variant, and those of ``revisions``."""
    revised = ratios(revisions, settings["revisions"], process_time, settings["tries"])
    return {f"{name}_times": ratio for name, ratio in revised.items()} | {
        name: max(ratios(workload, settings["size"], process_time, settings["tries"]).values())
        for name, workload in WORKLOADS.items()
    }


def ratios(workload: Workload, size: int, meter: Meter, tries: int = 1) -> dict[str, float]:
    """Return each variant's cost at ten times ``size``, divided by its cost at ``size``."""
    lowest: dict[tuple[str, int], float] = {}
    for _, count in product(range(tries), (size, 10 * size)):
        gc.collect()
        costs = trio.run(workload, count, meter, clock=MockClock(autojump_threshold=0))
        for name, cost in costs.items():
            lowest[name, count] = min(cost, lowest.get((name, count), cost))
    return {name: lowest[name, 10 * size] / lowest[name, size] for name in costs}


async def expiries(count: int, meter: Meter) -> dict[str, float]:
    """Orders expire one after another, while a program subscribes, polls, or does neither."""
    costs = {}
    for witnesses, reader in product((0, 1), ("subscriber", "polling", "no reader")):
        genesis = gb.Genesis(
            "quiet", [MARKET], members=[KEYS[0].peer_id], witnesses=[KEYS[0].peer_id]
        )
        async with gb.open_peers(genesis, 1, witnesses=witnesses) as (peer,):
            await _submit(peer, _expiring_orders(count))
            await trio.sleep(4)
            async with trio.open_nursery() as nursery:
                if reader != "no reader":
                    nursery.start_soon(_subscribe if reader == "subscriber" else _poll, peer)
                start = meter()
                await trio.sleep(4 + count * EXPIRY_GAP_S)
                assert not peer.orders(SYMBOL)
                costs[f"{witnesses} witnesses, {reader}"] = meter() - start
                nursery.cancel_scope.cancel()
    return costs


async def reads_after_expiries(count: int, meter: Meter) -> dict[str, float]:
    """Repeated reads of a market in which ``count`` orders have expired, and two still rest. At
    first the expired orders are in the book; then a command removes them.
    """
    costs = {}
    for witnesses in (0, 1):
        genesis = gb.Genesis(
            "quiet", [MARKET], members=[KEYS[0].peer_id], witnesses=[KEYS[0].peer_id]
        )
        async with gb.open_peers(genesis, 1, witnesses=witnesses) as (peer,):
            lasting = [_order("sell", price) for price in (10, 10 + count)]
            receipts = await _submit(peer, [*lasting, *_expiring_orders(count)])
            await trio.sleep(10 + count * EXPIRY_GAP_S)
            for phase in ("quiet", "after a command"):
                for name, read in _reads(peer, receipts[-1]).items():
                    costs[f"{witnesses} witnesses, {phase}, {name}"] = await _cost(read, meter)
                await peer.submit(_order("buy", 1))
                await trio.sleep(1)
    return costs


async def reads_in_stall(count: int, meter: Meter) -> dict[str, float]:
    """Repeated final reads behind ``count`` tentative orders, with a new order before each read.
    The first tentative order removes a tenth as many orders whose expiry is final.
    """
    network = gb.MemoryNetwork()
    markets = [MARKET, gb.Market("RUM")]
    members = [key.peer_id for key in KEYS]
    genesis = gb.Genesis("stalled", markets, members=members, witnesses=members)
    async with gb.open_peers(genesis, 2, witnesses=2, network=network) as (peer, other):
        crossing = [_order("buy", 5), _order("sell", 5)]
        await _submit(peer, crossing)
        expiring = [_order("sell", 10, timedelta(seconds=5))] * (count // 10)
        receipts = await _submit(peer, expiring)
        await trio.sleep(10)
        network.partition([peer], [other])
        await trio.sleep(20)
        await _submit(peer, crossing * (count // 2))
        await _submit(peer, [gb.LimitOrder("RUM", "buy", price=1, quantity=1)] * (count // 10))
        reads: dict[str, Callable[[], object]] = {
            **_final_reads(peer),
            "funds of another member": partial(peer.available, SYMBOL, other.peer_id, final=True),
            "final commands": partial(peer.commands, "RUM", final=True),
            "order": partial(peer.order, receipts[-1].order_id),
            "is_final": partial(peer.is_final, receipts[-1]),
        }
        trade = partial(peer.submit, crossing)
        return {name: await _cost(read, meter, trade) for name, read in reads.items()}


async def reads_in_large_network(count: int, meter: Meter) -> dict[str, float]:
    """Repeated reads with ``count`` named members, and a fifth as many markets. In every other
    market, an order will expire.
    """
    own = KEYS[0].peer_id
    symbols = [f"M{number}" for number in range(min(count // 5, 1_000))]
    members = {f"m{number}": gb.Keypair.generate().peer_id for number in range(min(count, 3_000))}
    markets, costs = [MARKET, *map(gb.Market, symbols)], {}
    for witnesses in ([], [own]):
        genesis = gb.Genesis("large", markets, members | {"me": own}, witnesses=witnesses)
        async with gb.open_peer(genesis, KEYS[0], store=gb.MemoryStore(), alone=True) as peer:
            day = timedelta(days=1)
            order = partial(gb.LimitOrder, side="buy", price=1, quantity=1, expires=day)
            receipts = await _submit(peer, [order(symbol) for symbol in (SYMBOL, *symbols[::2])])
            reads = _reads(peer, receipts[0]) | {"name": lambda: peer.all_names[own]}
            for name in ("orders", "closed orders", "roots", "statistics"):  # of all markets
                del reads[name]
            for name, read in reads.items():
                costs[f"{len(witnesses)} witnesses, {name}"] = await _cost(read, meter)
    return costs


async def revisions(count: int, meter: Meter) -> dict[str, float]:
    """A market with funds for 100 keys is revised ``count`` times, at a peer with a store file: it
    is halted, reopened, and gets new funds for one key.
    """
    keys = [gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(1, 101)]
    market = gb.Market(SYMBOL, funds=dict.fromkeys(keys, gb.Funds(100, 1_000)))
    genesis = gb.Genesis("daily", [market], members=keys, witnesses=[KEYS[0].peer_id])
    with TemporaryDirectory() as folder:
        opening = partial(gb.open_peer, genesis, KEYS[0], store=f"{folder}/peer.db", alone=True)
        readings = []
        async with opening() as peer, peer.events() as events:
            readings.append(meter())
            for number in range(count):
                await peer.approve(_revision(number, keys))
                while not isinstance(await anext(events), gb.NetworkContinued):
                    pass
                readings.append(meter())
            peer.genesis.save(f"{folder}/network")
        latest = min(count, LATEST_REVISIONS)
        costs = {
            "revisions": readings[-1] - readings[0],
            "latest_revision": (readings[-1] - readings[-1 - latest]) / latest,
        }
        start = meter()
        async with opening() as peer:
            costs["revised_store"] = meter() - start
            assert len(peer.genesis.later_revisions) == count
        start = meter()
        gb.Genesis.load(f"{folder}/network")
        return costs | {"revised_file": meter() - start}


def _revision(number: int, keys: list[gb.PeerId]) -> gb.ListMarket:
    funds = {keys[number % len(keys)]: gb.Funds(100, 1_000 + number)}
    return [
        gb.ListMarket(gb.Market(SYMBOL, closes=gb.HALTED)),
        gb.ListMarket(gb.Market(SYMBOL), clear="closes"),
        gb.ListMarket(gb.Market(SYMBOL, funds=funds)),
    ][number % 3]


WORKLOADS: dict[str, Workload] = {
    "expiries_times": expiries,
    "expired_reads_times": reads_after_expiries,
    "stalled_reads_times": reads_in_stall,
    "large_reads_times": reads_in_large_network,
}


def _reads(peer: gb.Peer, expired: gb.Receipt) -> dict[str, Callable[[], object]]:
    final_reads = _final_reads(peer) if peer.genesis.witnesses else {}
    return final_reads | {
        "best prices": partial(peer.depth, SYMBOL, 1),
        "depth": partial(peer.depth, SYMBOL),
        "book": lambda: peer.book(SYMBOL).best_ask,
        "orders": peer.orders,
        "closed orders": partial(peer.orders, closed=True, last=5),
        "order": partial(peer.order, expired.order_id),
        "available": partial(peer.available, SYMBOL),
        "position": partial(peer.position, SYMBOL),
        "trades": partial(peer.trades, SYMBOL),
        "roots": lambda: (peer.root, peer.frontier_root),
        "statistics": peer.statistics,
    }


def _final_reads(peer: gb.Peer) -> dict[str, Callable[[], object]]:
    return {
        "final available": partial(peer.available, SYMBOL, final=True),
        "final book": lambda: peer.book(SYMBOL, final=True).root,
        "final position": partial(peer.position, SYMBOL, final=True),
        "final trades": partial(peer.trades, SYMBOL, final=True),
        "final fills": partial(peer.fills, SYMBOL, final=True),
        "final cursor": partial(peer.final_position, SYMBOL),
    }


async def _cost(
    read: Callable[[], object], meter: Meter, between: Callable[[], Awaitable[object]] | None = None
) -> float:
    """Return the median cost of a repeated read. ``between`` is awaited before each read.

    A read takes microseconds, and a machine's speed varies between runs. The unit is therefore a
    fixed task that is measured right after each read.
    """
    costs = []
    for _ in range(READ_COUNT):
        if between is not None:
            await between()
        start = meter()
        read()
        middle = meter()
        MatchingEngine(MARKET).depth(1)
        costs.append((middle - start) / (meter() - middle))
    return sorted(costs)[READ_COUNT // 2]


def _order(side: gb.Side, price: int, lifetime: timedelta | None = None) -> gb.LimitOrder:
    return gb.LimitOrder(SYMBOL, side, price=price, quantity=1, expires=lifetime)


def _expiring_orders(count: int) -> list[gb.LimitOrder]:
    """Return offers with different lifetimes. Half share a price, and the rest have their own."""
    return [
        _order("sell", 10 + number * (number % 2), timedelta(seconds=5 + number * EXPIRY_GAP_S))
        for number in range(count)
    ]


async def _submit(peer: gb.Peer, orders: list[gb.LimitOrder]) -> list[gb.Receipt]:
    receipts = []
    for start in range(0, len(orders), BATCH):
        receipts += await peer.submit(orders[start : start + BATCH])
    return receipts


async def _subscribe(peer: gb.Peer) -> None:
    async with peer.subscribe(SYMBOL, history=False) as updates:
        async for _ in updates:
            pass


async def _poll(peer: gb.Peer) -> None:
    while True:
        await trio.sleep(5 * EXPIRY_GAP_S)
        peer.depth(SYMBOL, 1)
        peer.available(SYMBOL)
        if peer.genesis.witnesses:
            peer.available(SYMBOL, final=True)
