"""CPU time per order, from its submission until the order is final and covered by a checkpoint.

Witnesses with SQLite stores submit in round-robin order at a steady rate. They run in one process,
in virtual time, so their work does not depend on the machine's speed or load. They share no work:
each decodes every run of entries and verifies every signature. TLS and threads are not used.
"""

from __future__ import annotations

import gc
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import timedelta
from itertools import islice
from pathlib import Path
from time import process_time
from typing import Any
from unittest import mock

import trio
from trio.testing import MockClock

import gossipbook as gb
import gossipbook.log.entry
from bench.worlds import Measures
from bench.worlds._logs import MARKET
from bench.worlds._requests import keypair_of, random_orders, tune_gc

SETTINGS: dict[str, Any] = {
    "peers": 4,
    "batch": 16,  # orders per entry
    "entries_per_s": 100,  # total of all peers
    "checkpoints": 4,  # submit enough orders for this many checkpoints
    "checkpoint_every": 16_384,
    "expiring": 0.0,  # the share of orders that have an expiry
    "directory": "",
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the CPU time from the first submission until all orders are final and persisted."""
    tune_gc()
    with (
        tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name,
        mock.patch.object(gossipbook.log.entry, "MAX_REMEMBERED_BYTES", 0),
    ):
        return trio.run(_measure, settings, seed, Path(name), clock=MockClock(autojump_threshold=0))


async def _measure(settings: dict[str, Any], seed: int, folder: Path) -> Measures:
    async with AsyncExitStack() as stack:
        peers = await _open_witnesses(stack, settings, seed, folder)
        baskets = _baskets(peers, settings, seed)
        gc.collect()
        began_s = process_time()
        for number, basket in enumerate(baskets):
            await trio.sleep(1 / settings["entries_per_s"])
            receipts = await peers[number % len(peers)].submit(basket)
        for peer in peers:
            await peer.wait_until_final(receipts[-1])
        await trio.sleep(1)  # for the last checkpoint's votes and writes
        spent_s, count = process_time() - began_s, sum(map(len, baskets))
        assert len({peer.root for peer in peers}) == 1
        return {
            "cpu_us_per_order": 1e6 * spent_s / count / len(peers),
            "trades_per_order": peers[0].replica.final_trade_count() / count,
        }


async def _open_witnesses(
    stack: AsyncExitStack, settings: dict[str, Any], seed: int, folder: Path
) -> list[gb.Peer]:
    names, network = [f"peer-{number}" for number in range(settings["peers"])], gb.MemoryNetwork()
    genesis = gb.Genesis(
        "bench witnessed",
        [MARKET],
        witnesses=[keypair_of(name).peer_id for name in names],
        checkpoint_every=settings["checkpoint_every"],
    )
    peers = []
    for number, name in enumerate(names):
        opening = gb.open_peer(
            genesis,
            keypair_of(name),
            transport=network.transport(name),
            bootstrap=names[:number],
            store=folder / f"{name}.db",
            alone=True,
            seed=seed,
        )
        peers.append(await stack.enter_async_context(opening))
    await trio.sleep(3)
    return peers


def _baskets(
    peers: Sequence[gb.Peer], settings: dict[str, Any], seed: int
) -> list[list[gb.LimitOrder]]:
    """Return enough batches of orders to reach the configured number of checkpoints.

    A checkpoint is taken only at a seal, so checkpoints may be more than ``checkpoint_every``
    commands apart. To allow for this, a quarter second's worth of orders is added per checkpoint.
    """
    batch, share = settings["batch"], settings["expiring"]
    each = settings["checkpoint_every"] // batch + settings["entries_per_s"] // 4
    count = each * settings["checkpoints"]
    orders = [
        replace(order, expires=timedelta(days=1)) if number * share % 1 + share >= 1 else order
        for number, order in enumerate(islice(random_orders(peers[0], seed), count * batch))
    ]
    return [orders[at : at + batch] for at in range(0, len(orders), batch)]
