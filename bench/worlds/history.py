"""Memory, store size, start time and state sync time of a peer with a long history.

Peers in separate processes, with TLS and stores on disk, trade until ``orders`` orders are placed.
About ``resting`` orders rest at any time. Two operations are then measured several times each:

- a start: a new process opens a copy of a store;
- a join: a new peer links to one of the peers while all submit at a steady rate. Afterwards, all
  books must be equal.
"""

import shutil
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures, percentile
from bench.worlds._logs import MARKET, SYMBOL, commands
from bench.worlds._peer_processes import PeerProcess, PeerProcesses, open_processes
from bench.worlds._requests import (
    POLL_S,
    Answer,
    ask_all,
    gather,
    keypair_of,
    open_linked,
    wait_until_converged,
)
from gossipbook.randomness import SeededRandom

SETTINGS: dict[str, Any] = {
    "peers": 4,
    "witnesses": True,  # whether all peers are witnesses; without any, nothing is pruned
    "checkpoint_every": 16_384,
    "orders": 100_000,
    "resting": 3_000,
    "batch": 256,  # orders per entry in the older history
    "latest_batch": 16,  # orders per entry in the unpruned history, which sets its size
    "tries": 5,  # number of starts and joins
    "load": {"orders_per_s": 100.0, "seconds": 3.0},  # total of all peers; duration before a join
    "directory": "",
}
TURN = 256  # minimum number of commands in a peer's turn
SLOWEST_PER_S = 1_000  # commands per second; a slower run times out
LEAST_JOIN_S = 1.0
"""The minimum length of the "during join" period, in which submission latency is measured after a
new peer joins. The period covers the burst of data that all peers send to the new peer.
"""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Build a long trading history. Then measure memory, store size, restart time, and the time
    that a new peer needs to sync.
    """
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        return trio.run(_measure, settings, seed, Path(name))


async def _measure(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    names = [f"peer-{number}" for number in range(settings["peers"])]
    members = [keypair_of(name).peer_id for name in names]
    genesis = gb.Genesis("bench history", [MARKET])
    if settings["witnesses"]:
        genesis = genesis.changed(witnesses=members, checkpoint_every=settings["checkpoint_every"])
    async with open_processes(folder, genesis) as processes:
        peers = await gather([partial(processes.start, name) for name in names])
        addresses = await open_linked(peers)
        await _make_history(peers, settings, seed)
        status = await wait_until_converged(peers)
        await trio.sleep(1)  # other peers' entries reach the disk a moment later
        transient = ".lock", ".ledger-journal"
        files = [path for path in folder.glob("peer-0.db*") if path.suffix not in transient]
        starts = [await _start(files, genesis, status[0]) for _ in range(settings["tries"])]
        joins = [
            await _join(processes, peers, addresses[0], settings) for _ in range(settings["tries"])
        ]
    joining_ms = [ms for join in joins for ms in join["joining_ms"]]
    ledger = [path for path in files if ".ledger" in path.name]
    return {
        "placed": status[0]["commands"],
        "running_mb": max(answer["peak_memory_bytes"] for answer in status) / 1e6,
        "started_mb": max(answer["peak_memory_bytes"] for answer in starts) / 1e6,
        "store_mb": sum(path.stat().st_size for path in files if path not in ledger) / 1e6,
        "ledger_mb": sum(path.stat().st_size for path in ledger) / 1e6,
        "start_s": [start["start_s"] for start in starts],
        "seen_s": [join["seen_s"] for join in joins],
        "held_s": [join["held_s"] for join in joins],
        "alone_ms": [ms for join in joins for ms in join["alone_ms"]],
        "joining_ms": joining_ms,
        "joining_p99_ms": percentile(joining_ms, 99),
    }


async def _make_history(peers: Sequence[PeerProcess], settings: dict[str, Any], seed: int) -> None:
    """Build the trading history by placing the configured number of orders. If the network has
    witnesses, keep trading until halfway between two checkpoints.
    """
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
        await gather(placing)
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
            synced = await process.ask("wait_for_entries")
            assert synced["book_root"] == status["book_root"], "the restarted peer's book differs"
            start_s = synced["applied_s"] - opened["began_s"]
            return {**await process.ask("status"), "start_s": start_s}


async def _join(
    processes: PeerProcesses, peers: Sequence[PeerProcess], address: str, settings: dict[str, Any]
) -> Answer:
    """Measure the join of a new peer while all others trade."""
    newcomer = await processes.start(f"newcomer-{len(processes.all)}")
    each_per_s = settings["load.orders_per_s"] / len(peers)
    await ask_all(peers, "start_trading", orders_per_s=each_per_s, seed=len(processes.all))
    await trio.sleep(settings["load.seconds"])
    wanted: dict[str, int] = {}
    for answer in await ask_all(peers, "status"):
        for author, length in answer["frontier"].items():
            wanted[author] = max(length, wanted.get(author, 0))
    opened = await newcomer.ask("open", listen="127.0.0.1:0", bootstrap=[address])
    synced = await newcomer.ask("wait_for_entries", frontier=wanted)
    began_s = opened["began_s"]
    until_s = max(synced["applied_s"], began_s + LEAST_JOIN_S)
    await trio.sleep(max(0.0, until_s - monotonic()))
    traded = await ask_all(peers, "stop_trading")
    assert not any(answer["failures"] for answer in traded), traded
    answers = await wait_until_converged([*peers, newcomer])
    up = "up", newcomer.peer_id.hex()
    seen_s = [
        next(at_s for at_s, *change, _ in answer["changes"] if tuple(change) == up)
        for answer in answers[:-1]
    ]
    await newcomer.end()
    submits = [submit for answer in traded for submit in answer["submits"]]
    delays = [(due_s, 1_000 * (returned_s - due_s)) for _, _, due_s, returned_s in submits]
    return {
        "seen_s": max(seen_s) - began_s,
        "held_s": synced["applied_s"] - began_s,
        "alone_ms": [ms for due_s, ms in delays if due_s < began_s],
        "joining_ms": [ms for due_s, ms in delays if began_s <= due_s < until_s],
    }


# ==================================================================== in a peer's process


async def place(
    peer: gb.Peer, *, count: int, batch: int, resting: int, turn: int, ids: list[str], seed: int
) -> Answer:
    """Submit ``count`` commands, ``batch`` per entry.

    The peers take turns, because a late entry would force a replay of all entries after it.
    """
    head, before = peer.replica.head, gb.PeerId(bytes.fromhex(ids[turn - 1]))
    random = SeededRandom(seed + head(peer.peer_id).length).child(peer.peer_id.hex())
    stream = commands(partial(_resting_orders, peer), random, resting)
    slack = max(1, TURN // batch) - 1
    while count > 0:
        while head(before).length < head(peer.peer_id).length + (turn > 0) - slack:
            await trio.sleep(POLL_S)
        await peer.submit([next(stream) for _ in range(min(batch, count))])
        count -= batch
    return {}


def _resting_orders(peer: gb.Peer) -> list[Any]:
    """Return the peer's resting orders. The matching engine is looked up on every call, because
    each checkpoint replaces the engine object.
    """
    return peer.replica.market(SYMBOL).engine.resting(peer.peer_id)


async def since_checkpoint(peer: gb.Peer) -> Answer:
    """Wait until all orders are final and the latest checkpoint is certified, then return the
    number of commands after that checkpoint.
    """
    finality = peer.running.finality
    assert finality is not None
    replica, checkpoints = finality.replica, finality.checkpoints
    while (
        replica.oldest_unsealed_ms() is not None
        or checkpoints.number < replica.checkpoints[-1].number
    ):
        await trio.sleep(POLL_S)
    engine = replica.market(SYMBOL).engine
    return {"commands": engine.position - engine.first_position}
