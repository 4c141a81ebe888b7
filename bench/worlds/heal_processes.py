"""Two processes with subscribers trade apart, and then link over TLS on loopback."""

import multiprocessing
import time
from multiprocessing.connection import Connection
from random import Random
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import GENESIS, crossing_order

SETTINGS: dict[str, Any] = {"orders": 50_000}

LIMIT_S = 600


def run(settings: dict[str, Any], seed: int) -> Measures:
    context = multiprocessing.get_context("spawn")
    ends = context.Pipe()
    jobs = [(ends[index], index, settings["orders"] // 2, seed) for index in range(2)]
    with context.Pool(2) as pool:
        results = pool.starmap_async(_run_peer, jobs).get(LIMIT_S)
    return {name: max(result[name] for result in results) for name in results[0]}


def _run_peer(other: Connection, index: int, order_count: int, seed: int) -> dict[str, float]:
    return trio.run(_heal, other, index, order_count, Random(f"{seed} {index}"))


async def _heal(
    other: Connection, index: int, order_count: int, random: Random
) -> dict[str, float]:
    transport = gb.TlsTransport("127.0.0.1:0")
    async with gb.open_peer(GENESIS, gb.Keypair.generate(), transport=transport) as peer:
        await _exchange(other, "ready")
        for _ in range(order_count):
            await peer.submit(crossing_order(random))
        async with peer.subscribe("TEA", history=False, buffer=100_000):
            address = await _exchange(other, peer.address)
            before, began_s = peer.statistics(), time.monotonic()
            if index == 0:
                peer.join(address)
            while peer.replica.entry_count < 2 * order_count:
                await trio.sleep(0.1)
            await peer.wait_until_caught_up()
            assert await _exchange(other, peer.root) == peer.root, "the roots differ"
            healed_s, after = time.monotonic() - began_s, peer.statistics()
        matched_count = after.applied_commands - before.applied_commands
        measures = {
            "healed_s": healed_s,
            "matched_times": matched_count / (2 * order_count),
            "links_lost": after.gossip.links_lost,
        }
        await _exchange(other, "measured")
    return measures


async def _exchange(other: Connection, value: object) -> Any:
    """Send a value to the other process, and return the one that it sends."""
    other.send(value)
    return await trio.to_thread.run_sync(other.recv)
