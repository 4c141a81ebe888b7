"""Families: what many items or slots cost, beside the same orders in one fixed market.

Two peers run in one process, in virtual time, without stores. Each symbol gets one offer and one
bid, which trade. That is the worst case for a family, since every other order creates a book.
"""

import gc
import sys
from collections.abc import Awaitable, Callable, Iterator
from datetime import timedelta
from functools import partial
from itertools import batched
from time import process_time
from types import FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS
from gossipbook.errors import UsageError
from gossipbook.finality.replica.replica import as_sealed

SETTINGS: dict[str, Any] = {
    "case": "",  # a label for tables
    "kind": "items",  # or "slots", or "funded": slots with funds
    "symbols": 100_000,
    "witnesses": 0,
}
CALL = 96  # symbols in one call: a day of quarter-hours
PERIOD = timedelta(seconds=1)  # longer slots would only add idle time
FUNDS = gb.Funds(10**6, 10**9)
TERMS: dict[str, dict[str, Any]] = {
    "items": {"family": True},
    "slots": {"every": PERIOD, "ahead": 2 * CALL},
    "funded": {"every": PERIOD, "ahead": 2 * CALL, "funds": FUNDS},
}
SETTLING_S = 20  # until the links have their idle rate of pings
IDLE_S = 300


class Costs(NamedTuple):
    order_s: float
    memory_bytes: int
    idle_s: float
    idle_bytes: int
    checkpoint_bytes: int
    read_s: float


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return a family's costs relative to those of a fixed market, and the cost of one read."""
    if settings["kind"] not in TERMS:
        raise UsageError(f"unknown kind {settings['kind']!r}; use one of {', '.join(TERMS)}")
    terms = TERMS[settings["kind"]]
    family, fixed = [
        trio.run(_measure, market, settings, seed, clock=MockClock(autojump_threshold=0))
        for market in (gb.Market("X/*", **terms), gb.Market("X", funds=terms.get("funds")))
    ]
    return {
        "family_order_times": family.order_s / fixed.order_s,
        "family_memory_times": family.memory_bytes / fixed.memory_bytes,
        "family_idle_times": family.idle_s / fixed.idle_s,
        "family_ping_times": family.idle_bytes / fixed.idle_bytes,
        "family_checkpoint_bytes": family.checkpoint_bytes,
        "family_read_ms": 1_000 * family.read_s,
    }


async def _measure(market: gb.Market, settings: dict[str, Any], seed: int) -> Costs:
    genesis = gb.Genesis("families", [market], [key.peer_id for key in AUTHORS[:2]])
    async with gb.open_peers(genesis, 2, witnesses=settings["witnesses"], seed=seed) as peers:
        seller, buyer = peers
        # An order for a slot expires with it, so its twin in the fixed market must expire too.
        expires = None if market.family or settings["kind"] == "items" else 2 * CALL * PERIOD
        traded, order_s = [], 0.0
        gc.collect()
        for numbers in batched(range(settings["symbols"]), CALL, strict=False):
            symbols = [*_symbols(market, numbers, seller)]
            order_s += await _cpu_s(_trade, seller, buyer, symbols, expires)
            traded.append(symbols[0])
            if market.every:
                await trio.sleep(len(numbers) * PERIOD.total_seconds() - 1)
        await trio.sleep(SETTLING_S)
        assert buyer.statistics().trades == settings["symbols"], "not every symbol has traded"
        sent_bytes = _sent_bytes(buyer)
        idle_s = await _cpu_s(trio.sleep, IDLE_S)
        symbol = traded[-1] if settings["witnesses"] else traded[0]  # witnesses prune old ones
        return Costs(
            order_s=order_s,
            memory_bytes=_size_bytes(buyer.replica),
            idle_s=idle_s,
            idle_bytes=_sent_bytes(buyer) - sent_bytes,
            checkpoint_bytes=_checkpoint_bytes(buyer),
            read_s=await _cpu_s(_read, buyer, symbol) if market.family else 0,
        )


def _symbols(market: gb.Market, numbers: tuple[int, ...], peer: gb.Peer) -> Iterator[str]:
    now = peer.now()
    for place, number in enumerate(numbers):
        if market.every:
            yield market.slot(now, CALL // 2 + place)
        else:
            yield market.symbol.replace("*", f"item-{number}")


async def _trade(
    seller: gb.Peer, buyer: gb.Peer, symbols: list[str], expires: timedelta | None
) -> None:
    order = partial(gb.LimitOrder, price=5, quantity=1, expires=expires)
    await seller.submit([order(symbol, "sell") for symbol in symbols])
    await buyer.submit([order(symbol, "buy") for symbol in symbols])
    await trio.sleep(1)


async def _read(peer: gb.Peer, symbol: str) -> None:
    """Read one symbol in each way that concerns its history, and subscribe to it."""
    assert len(peer.trades(symbol)) == len(peer.fills(symbol, 1)) == 1
    assert len(peer.commands(symbol)) == 2 and len(peer.orders(symbol, closed=True)) == 1
    async with peer.subscribe(symbol) as updates:
        assert len((await anext(updates)).events) == 3


async def _cpu_s[*Arguments](
    work: Callable[[*Arguments], Awaitable[object]], *arguments: *Arguments
) -> float:
    began_s = process_time()
    await work(*arguments)
    return process_time() - began_s


def _sent_bytes(peer: gb.Peer) -> int:
    return sum(peer.statistics().gossip.sent_bytes.values())


def _checkpoint_bytes(peer: gb.Peer) -> int:
    if not peer.genesis.witnesses:
        return 0
    return sum(map(len, as_sealed(peer.replica).checkpoints[-1].parts))


def _size_bytes(root: object) -> int:
    """Return the size of all data that an object refers to. Unlike the size of the process, this
    does not depend on what an earlier run has freed.
    """
    seen, waiting, total = {id(root)}, [root], 0
    while waiting:
        total += sum(map(sys.getsizeof, waiting))
        found = {id(item): item for item in gc.get_referents(*waiting) if id(item) not in seen}
        seen.update(found)
        is_code = type | ModuleType | FunctionType | MethodType
        waiting = [item for item in found.values() if not isinstance(item, is_code)]
    return total
