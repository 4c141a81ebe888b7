"""Closed markets: what a class pays for its past rounds, each of which was a market.

A sole witness and a guest run in one process, in virtual time. The witness has a store file. Every
round has funds by key for twelve members, who each traded in it and left an order to expire.
"""

import gc
from collections.abc import Awaitable, Callable
from contextlib import closing
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from time import process_time
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS, Log
from gossipbook.book.payload import to_instructions
from gossipbook.finality.replica.replica import as_sealed
from gossipbook.genesis import ms_at
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

SETTINGS: dict[str, Any] = {
    "markets": 1_000,  # closed ones
    "few": 10,  # closed markets in the network to compare with
    "halts": 16,  # as many checkpoints as a peer retains
    "tries": 5,  # of the idle seconds and the orders; the lowest cost counts
}
HOST, GUEST, *TRADERS = AUTHORS[:14]
GENESIS = gb.Genesis(
    "class",
    [gb.Market("MUG")],
    members=[key.peer_id for key in (HOST, GUEST, *TRADERS)],
    witnesses=[HOST.peer_id],
)
FUNDS = {key.peer_id: gb.Funds(50, 500) for key in TRADERS}
ROUNDS_PER_ENTRY = 100
LISTING = timedelta(seconds=0.1)  # more than one takes
ROUND = timedelta(seconds=10)
WINDOW_S = 10  # the longest interval between an idle link's pings

Meter = Callable[[], float]


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the costs beside many closed markets, and two of them relative to those beside few."""
    few, many = [
        costs_beside(settings[count], process_time, settings["halts"], settings["tries"])
        for count in ("few", "markets")
    ]
    return {
        "closed_order_times": many["order"] / few["order"],
        "closed_idle_times": many["idle"] / few["idle"],
        "closed_halt_ms": 1_000 * many["halt"],
        "closed_start_s": many["start"],
    }


def costs_beside(count: int, meter: Meter, halts: int, tries: int) -> dict[str, float]:
    """Return the cost of an order, an idle second, a halt and a start beside closed markets."""
    with TemporaryDirectory() as folder:
        measure = partial(_measure, Path(folder) / "host.db", count, meter, halts, tries)
        return trio.run(measure, clock=MockClock(autojump_threshold=0))


async def _measure(
    store: Path, count: int, meter: Meter, halts: int, tries: int
) -> dict[str, float]:
    rounds = [f"MUG-{number}" for number in range(count)]
    first, *others = to_halt = [f"JUG-{number}" for number in range(1 + halts)]
    network = gb.MemoryNetwork()
    open_host = partial(gb.open_peer, GENESIS, HOST, store=store, alone=True, seed=1)
    async with open_host() as host:
        closes = host.now() + count * LISTING + ROUND
        markets = [gb.Market(symbol, funds=FUNDS, closes=closes) for symbol in rounds]
        for market in (*markets, *map(gb.Market, to_halt)):
            await host.approve(gb.ListMarket(market), wait=True)
        listed, now = host.genesis, host.now()
    _write_orders(store, listed, rounds, now)
    open_guest = partial(gb.open_peer, GENESIS, GUEST, bootstrap=["host"], seed=2)
    async with (
        open_host(transport=network.transport("host")) as host,
        open_guest(store=gb.MemoryStore(), transport=network.transport("guest")) as guest,
    ):
        await host.wait_until_closed(rounds[-1])  # after a restart, this needs a linked member
        assert as_sealed(host.replica).final_trade_count() == count * len(TRADERS) // 2
        await _halt(host, first)  # its checkpoint still has rounds that traded in its interval
        await gb.wait_until_equal([host, guest])
        await trio.sleep(WINDOW_S)
        idle = min([await _cost(partial(trio.sleep, WINDOW_S), meter) for _ in range(tries)])
        busy = min([await _cost(partial(_trade, guest), meter) for _ in range(tries)])
        halting = await _cost(partial(_halt, host, *others), meter)
    gc.collect()
    before = meter()
    async with open_host() as host:
        await host.place(gb.LimitOrder("MUG", "buy", price=1, quantity=1))
        start = meter() - before
    return {
        "order": (busy - idle) / WINDOW_S,
        "idle": idle / WINDOW_S,
        "halt": halting / halts,
        "start": start,
    }


def _write_orders(store: Path, genesis: gb.Genesis, rounds: list[str], now: datetime) -> None:
    """Put the traders' logs into the witness's store, which is cheaper than running their peers."""
    entries = []
    for number, key in enumerate(TRADERS):
        log = Log(key, genesis)
        side: gb.Side = "sell" if number % 2 else "buy"
        prices = 5, (10 + number if side == "sell" else 1)
        for start in range(0, len(rounds), ROUNDS_PER_ENTRY):
            orders = [
                gb.LimitOrder(symbol, side, price=price, quantity=1)
                for symbol in rounds[start : start + ROUNDS_PER_ENTRY]
                for price in prices
            ]
            entries.append(log.write(ms_at(now), to_instructions(orders, genesis, key.peer_id)))
    with closing(LogFile(store, GENESIS, HOST.peer_id)) as file:
        file.load()
        file.append(Write(entries))


async def _trade(guest: gb.Peer) -> None:
    """Place one order a second. Each then causes a cut, which faster orders would share."""
    for second in range(WINDOW_S):
        next_s = trio.current_time() + 1
        side: gb.Side = "sell" if second % 2 else "buy"
        await guest.place(gb.LimitOrder("MUG", side, price=5, quantity=1))
        await trio.sleep_until(next_s)


async def _halt(host: gb.Peer, *symbols: str) -> None:
    for symbol in symbols:
        await host.approve(gb.ListMarket(gb.Market(symbol, closes=gb.HALTED)), wait=True)
        await trio.sleep(1)  # for the recheck, the certificate and the pruning


async def _cost(work: Callable[[], Awaitable[object]], meter: Meter) -> float:
    gc.collect()
    before = meter()
    await work()
    return meter() - before
