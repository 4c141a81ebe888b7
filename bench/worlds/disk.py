"""Durable submits, compared with the limits of the disk.

A peer without a network takes orders from several tasks, each of which submits one and waits for it
before the next. For comparison, bare SQLite with the store's pragmas writes the same orders as
rows: one in each commit, and as many in each commit as the peer's entries held. It does less than a
store has to: no author, signature, hash or thread.

All take many short turns: if other programs use the disk, a sync may suddenly take twenty times as
long, and that must affect all alike.
"""

from __future__ import annotations

import gc
import sqlite3
import tempfile
from contextlib import closing
from itertools import cycle, islice
from pathlib import Path
from time import perf_counter
from typing import Any, NamedTuple

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS, GENESIS
from bench.worlds._platform import file_system_of
from bench.worlds._requests import percentile, random_orders
from gossipbook.book.payload import encode_payload, to_instructions

SETTINGS: dict[str, Any] = {
    "submitters": 16,
    "turns": 10,
    "turn_s": 0.2,
    "directory": "",  # on the disk to measure; the temporary one
}
WARM_TURNS = 2  # not counted: files that have grown once are cheaper to write to


class Turn(NamedTuple):
    """The writes of one turn."""

    orders: int
    commits: int
    wall_s: float
    delays_ms: list[float]
    """The duration of each submit, or of each commit."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the durable orders per second, and compare them with bare SQLite."""
    with (
        tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name,
        closing(_table(Path(name, "single.db"))) as first,  # Windows deletes no open file
        closing(_table(Path(name, "grouped.db"))) as second,
    ):
        store = Path(name, "peer.db")
        turns = trio.run(_take_turns, store, first, second, settings, seed)[WARM_TURNS:]
        file_system = file_system_of(name)
    ways = ours, single, _ = list(zip(*turns, strict=True))
    rates = [sum(one.orders for one in way) / sum(one.wall_s for one in way) for way in ways]
    submits_ms = [ms for one in ours for ms in one.delays_ms]
    return {
        "durable_per_s": rates[0],
        "orders_a_commit": sum(one.orders for one in ours) / sum(one.commits for one in ours),
        "submit_ms": percentile(submits_ms, 50),
        "submit_p99_ms": percentile(submits_ms, 99),
        "commit_ms": percentile([ms for one in single for ms in one.delays_ms], 50),
        "times_sqlite": rates[0] / rates[1],
        "times_sqlite_grouped": rates[0] / rates[2],
        "file_system": file_system,  # on tmpfs a sync keeps nothing
    }


async def _take_turns(
    store: Path,
    single: sqlite3.Connection,
    grouped: sqlite3.Connection,
    settings: dict[str, Any],
    seed: int,
) -> list[list[Turn]]:
    turns = []
    async with gb.open_peer(GENESIS, AUTHORS[0], store=store, alone=True, seed=seed) as peer:
        orders = list(islice(random_orders(peer, seed), 1_024))
        rows = [(encode_payload(to_instructions(one, GENESIS, peer.peer_id)),) for one in orders]
        for _ in range(WARM_TURNS + settings["turns"]):
            gc.collect()
            ours = await _submit(peer, orders, settings["submitters"], settings["turn_s"])
            size = max(1, round(ours.orders / ours.commits))
            bare = (single, rows[:1]), (grouped, rows[:size])
            turns.append([ours, *(_insert(*one, settings["turn_s"]) for one in bare)])
    return turns


async def _submit(
    peer: gb.Peer, orders: list[gb.LimitOrder], submitters: int, seconds: float
) -> Turn:
    coming, delays_ms = cycle(orders), []
    entries, start_s = peer.entry_count, perf_counter()

    async def submit() -> None:
        while (called_s := perf_counter()) < start_s + seconds:
            await peer.submit(next(coming))
            delays_ms.append(1_000 * (perf_counter() - called_s))

    async with trio.open_nursery() as nursery:
        for _ in range(submitters):
            nursery.start_soon(submit)
    assert peer.root  # settle the books now, not in another system's turn
    wall_s = perf_counter() - start_s
    return Turn(len(delays_ms), peer.entry_count - entries, wall_s, delays_ms)


def _table(path: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(path, isolation_level=None)
    for pragma in ("locking_mode = EXCLUSIVE", "journal_mode = WAL", "synchronous = FULL"):
        connection.execute(f"PRAGMA {pragma}")
    connection.execute("CREATE TABLE orders (number INTEGER PRIMARY KEY, payload BLOB)")
    return connection


def _insert(connection: sqlite3.Connection, rows: list[tuple[bytes]], seconds: float) -> Turn:
    """Write the same rows again and again, all of them in each commit."""
    delays_ms, start_s = [], perf_counter()
    while (called_s := perf_counter()) < start_s + seconds:
        connection.execute("BEGIN IMMEDIATE")
        connection.executemany("INSERT INTO orders (payload) VALUES (?)", rows)
        connection.execute("COMMIT")
        delays_ms.append(1_000 * (perf_counter() - called_s))
    wall_s = perf_counter() - start_s
    return Turn(len(rows) * len(delays_ms), len(delays_ms), wall_s, delays_ms)
