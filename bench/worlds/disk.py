"""Throughput of durable submits, compared with plain SQLite on the same disk.

Several tasks submit to a peer without a network, each in a closed loop. As baselines, SQLite with
the store's pragmas inserts the same orders: one per commit, and as many per commit as the peer's
entries held. The baselines do less work than a store: no author, signature, hash or thread.

The three are interleaved in short turns, because other users of the disk can suddenly make a sync
twenty times slower, and this must affect all three equally.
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
    "directory": "",  # on the disk to measure; by default the temporary directory
}
WARM_TURNS = 2  # not measured: writes are cheaper once the files have grown


class Turn(NamedTuple):
    """The write counts and timings of one system during one measurement interval."""

    orders: int
    commits: int
    wall_s: float
    delays_ms: list[float]
    """The duration of each ``submit`` call, or of each plain SQLite commit."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the durable orders per second, and compare them with bare SQLite."""
    with (
        tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name,
        closing(_table(Path(name, "single.db"))) as first,  # Windows cannot delete open files
        closing(_table(Path(name, "grouped.db"))) as second,
    ):
        store = Path(name, "peer.db")
        turns = trio.run(_interleave, store, first, second, settings, seed)[WARM_TURNS:]
        file_system = file_system_of(name)
    systems = ours, single, _ = list(zip(*turns, strict=True))
    rates = [
        sum(turn.orders for turn in system) / sum(turn.wall_s for turn in system)
        for system in systems
    ]
    submits_ms = [ms for turn in ours for ms in turn.delays_ms]
    return {
        "durable_per_s": rates[0],
        "orders_a_commit": sum(turn.orders for turn in ours) / sum(turn.commits for turn in ours),
        "submit_ms": percentile(submits_ms, 50),
        "submit_p99_ms": percentile(submits_ms, 99),
        "commit_ms": percentile([ms for turn in single for ms in turn.delays_ms], 50),
        "times_sqlite": rates[0] / rates[1],
        "times_sqlite_grouped": rates[0] / rates[2],
        "file_system": file_system,  # on tmpfs, a sync persists nothing
    }


async def _interleave(
    store: Path,
    single: sqlite3.Connection,
    grouped: sqlite3.Connection,
    settings: dict[str, Any],
    seed: int,
) -> list[list[Turn]]:
    turns = []
    async with gb.open_peer(GENESIS, AUTHORS[0], store=store, alone=True, seed=seed) as peer:
        orders = list(islice(random_orders(peer, seed), 1_024))
        rows = [
            (encode_payload(to_instructions(order, GENESIS, peer.peer_id)),) for order in orders
        ]
        for _ in range(WARM_TURNS + settings["turns"]):
            gc.collect()
            ours = await _submit(peer, orders, settings["submitters"], settings["turn_s"])
            size = max(1, round(ours.orders / ours.commits))
            bare = (single, rows[:1]), (grouped, rows[:size])
            turns.append([ours, *(_insert(*baseline, settings["turn_s"]) for baseline in bare)])
    return turns


async def _submit(
    peer: gb.Peer, orders: list[gb.LimitOrder], submitters: int, seconds: float
) -> Turn:
    order_cycle, delays_ms = cycle(orders), []
    entries, start_s = peer.entry_count, perf_counter()

    async def submit() -> None:
        while (called_s := perf_counter()) < start_s + seconds:
            await peer.submit(next(order_cycle))
            delays_ms.append(1_000 * (perf_counter() - called_s))

    async with trio.open_nursery() as nursery:
        for _ in range(submitters):
            nursery.start_soon(submit)
    assert peer.root  # apply pending entries now, not in another system's turn
    wall_s = perf_counter() - start_s
    return Turn(len(delays_ms), peer.entry_count - entries, wall_s, delays_ms)


def _table(path: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(path, isolation_level=None)
    for pragma in ("locking_mode = EXCLUSIVE", "journal_mode = WAL", "synchronous = FULL"):
        connection.execute(f"PRAGMA {pragma}")
    connection.execute("CREATE TABLE orders (number INTEGER PRIMARY KEY, payload BLOB)")
    return connection


def _insert(connection: sqlite3.Connection, rows: list[tuple[bytes]], seconds: float) -> Turn:
    """Insert ``rows`` repeatedly for ``seconds``, in one transaction each time."""
    delays_ms, start_s = [], perf_counter()
    while (called_s := perf_counter()) < start_s + seconds:
        connection.execute("BEGIN IMMEDIATE")
        connection.executemany("INSERT INTO orders (payload) VALUES (?)", rows)
        connection.execute("COMMIT")
        delays_ms.append(1_000 * (perf_counter() - called_s))
    wall_s = perf_counter() - start_s
    return Turn(len(rows) * len(delays_ms), len(delays_ms), wall_s, delays_ms)
