"""The memory, store and start of a peer after a long history, and the time until a newcomer has it.

Peers trade in processes of their own, over TLS, with stores in files, until a number of orders is
placed. About ``resting`` orders rest at any time. Then these are measured, several times each:

- a start: a fresh process opens a copy of a store;
- a newcomer that links to one of them, while all submit at a steady rate. In the end all must show
  equal books.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import MARKET, SYMBOL, commands
from bench.worlds._peer_processes import PeerProcess, PeerProcesses, open_processes
from bench.worlds._requests import (
    POLL_S,
    Answer,
    all_of,
    ask_all,
    keypair_of,
    open_linked,
    percentile,
    until_equal,
)
from gossipbook.randomness import SeededRandom

SETTINGS: dict[str, Any] = {
    "peers": 4,
    "witnesses": True,  # all peers are; without them nothing is pruned
    "checkpoint_every": 16_384,
    "orders": 100_000,
    "resting": 3_000,
    "batch": 256,  # orders an entry, while history is made
    "latest_batch": 16,  # from the latest checkpoints on: what is kept depends on it
    "tries": 5,  # starts and newcomers, to take medians of
    "load": {"orders_per_s": 100.0, "seconds": 3.0},  # of all peers, before a newcomer comes
    "directory": "",
}
TURN = 256  # commands that a peer submits before it is the next one's turn, at least
SLOWEST_PER_S = 1_000  # commands; a slower run counts as hung
LEAST_JOIN_S = 1.0
"""The least time for which submits count as "while it joins": all peers send the newcomer much at
once."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure memory, store, starts and newcomers after a number of orders."""
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        return trio.run(_measure, settings, seed, Path(name))


async def _measure(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    names = [f"peer-{number}" for number in range(settings["peers"])]
    members = [keypair_of(name).peer_id for name in names]
    genesis = gb.Genesis(
        "bench history",
        [MARKET],
        witnesses=members if settings["witnesses"] else [],
        checkpoint_every=settings["checkpoint_every"],
    )
    async with open_processes(folder, genesis) as processes:
        peers = await all_of([partial(processes.start, name) for name in names])
        addresses = await open_linked(peers)
        await _make_history(peers, settings, seed)
        status = await until_equal(peers)
        files = [path for path in folder.glob("peer-0.db*") if path.suffix != ".lock"]
        await trio.sleep(1)  # other peers' entries reach the disk a moment later
        starts = [await _start(files, genesis, status[0]) for _ in range(settings["tries"])]
        joins = [
            await _join(processes, peers, addresses[0], settings) for _ in range(settings["tries"])
        ]
    joining_ms = [ms for one in joins for ms in one["joining_ms"]]
    return {
        "placed": status[0]["commands"],
        "running_mb": max(one["peak_memory_bytes"] for one in status) / 1e6,
        "started_mb": max(one["peak_memory_bytes"] for one in starts) / 1e6,
        "store_mb": sum(path.stat().st_size for path in files) / 1e6,
        "start_s": [one["start_s"] for one in starts],
        "seen_s": [one["seen_s"] for one in joins],
        "held_s": [one["held_s"] for one in joins],
        "alone_ms": [ms for one in joins for ms in one["alone_ms"]],
        "joining_ms": joining_ms,
        "joining_p99_ms": percentile(joining_ms, 99),
    }


async def _make_history(peers: Sequence[PeerProcess], settings: dict[str, Any], seed: int) -> None:
    """Place the orders; with witnesses, go on until the latest checkpoint is half a stretch old."""
    every, wanted = settings["checkpoint_every"], settings["orders"]
    latest = min(wanted, 5 * every // 2 if settings["witnesses"] else wanted)
    parts = [(wanted - latest, settings["batch"]), (latest, settings["latest_batch"])]
    while parts:
        count, batch = parts.pop(0)
        share, load = -(-count // len(peers)), {"batch": batch, "seed": seed}
        load["resting"] = settings["resting"] // len(peers)
        load["limit_s"] = 120 + count / SLOWEST_PER_S
        ids = [peer.peer_id.hex() for peer in peers]
        placing = [
            partial(
                peer.ask, "call", function="history:place", count=share, turn=turn, ids=ids, **load
            )
            for turn, peer in enumerate(peers)
        ]
        await all_of(placing)
        if not parts and settings["witnesses"]:
            (since, *_) = await ask_all(peers, "call", function="history:since_checkpoint")
            if abs(since["commands"] - every // 2) > every // 8:
                parts.append(((every // 2 - since["commands"]) % every or every, batch))


async def _start(files: Sequence[Path], genesis: gb.Genesis, status: Answer) -> Answer:
    """Start one of the peers on a copy of its store, without a network."""
    with tempfile.TemporaryDirectory(dir=files[0].parent) as name:
        for path in files:
            shutil.copy(path, name)
        async with open_processes(Path(name), genesis) as processes:
            process = await processes.start("peer-0")
            opened = await process.ask("open", alone=True)
            held = await process.ask("hold")
            assert held["book_root"] == status["book_root"], "a started peer has another book"
            start_s = held["settled_s"] - opened["began_s"]
            return {**await process.ask("status"), "start_s": start_s}


async def _join(
    processes: PeerProcesses, peers: Sequence[PeerProcess], address: str, settings: dict[str, Any]
) -> Answer:
    """Let a newcomer join while all others trade."""
    newcomer = await processes.start(f"newcomer-{len(processes.all)}")
    each_per_s = settings["load.orders_per_s"] / len(peers)
    await ask_all(peers, "trade", orders_per_s=each_per_s, seed=len(processes.all))
    await trio.sleep(settings["load.seconds"])
    wanted: dict[str, int] = {}
    for one in await ask_all(peers, "status"):
        for author, length in one["frontier"].items():
            wanted[author] = max(length, wanted.get(author, 0))
    opened = await newcomer.ask("open", listen="127.0.0.1:0", bootstrap=[address])
    held = await newcomer.ask("hold", frontier=wanted)
    began_s = opened["began_s"]
    until_s = max(held["settled_s"], began_s + LEAST_JOIN_S)
    await trio.sleep(max(0.0, until_s - monotonic()))
    traded = await ask_all(peers, "rest")
    assert not any(one["failures"] for one in traded), traded
    answers = await until_equal([*peers, newcomer])
    up = "up", newcomer.peer_id.hex()
    seen_s = [
        next(at_s for at_s, *change, _ in one["changes"] if tuple(change) == up)
        for one in answers[:-1]
    ]
    await newcomer.end()
    submits = [submit for one in traded for submit in one["submits"]]
    delays = [(due_s, 1_000 * (returned_s - due_s)) for _, _, due_s, returned_s in submits]
    return {
        "seen_s": max(seen_s) - began_s,
        "held_s": held["settled_s"] - began_s,
        "alone_ms": [ms for due_s, ms in delays if due_s < began_s],
        "joining_ms": [ms for due_s, ms in delays if began_s <= due_s < until_s],
    }


# ==================================================================== in a peer's process


async def place(
    peer: gb.Peer, *, count: int, batch: int, resting: int, turn: int, ids: list[str], seed: int
) -> Answer:
    """Submit ``count`` commands, ``batch`` in each entry. The peers take turns, since after a late
    entry all later ones are matched again."""
    head, before = peer.replica.head, gb.PeerId(bytes.fromhex(ids[turn - 1]))
    random = SeededRandom(seed + head(peer.peer_id).length).child(peer.peer_id.hex())
    coming = commands(partial(_resting_orders, peer), random, resting)
    slack = max(1, TURN // batch) - 1
    while count > 0:
        while head(before).length < head(peer.peer_id).length + (turn > 0) - slack:
            await trio.sleep(POLL_S)
        await peer.submit([next(coming) for _ in range(min(batch, count))])
        count -= batch
    return {}


def _resting_orders(peer: gb.Peer) -> list[Any]:
    """Ask the present engine: each checkpoint retires the one before."""
    return peer.replica.market(SYMBOL).engine.resting(peer.peer_id)


async def since_checkpoint(peer: gb.Peer) -> Answer:
    """The number of commands after the latest checkpoint, once all is final and that is signed."""
    replica, checkpoints = peer.replica, peer.running.checkpoints
    while (
        replica.oldest_unsealed_ms() is not None
        or checkpoints.number < replica.checkpoints[-1].number
    ):
        await trio.sleep(POLL_S)
    engine = replica.market(SYMBOL).engine
    return {"commands": engine.position - engine.first_position}
