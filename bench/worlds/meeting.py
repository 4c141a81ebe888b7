"""Witness discovery in a large open network, where each witness bootstraps from a random peer."""

from contextlib import AsyncExitStack
from random import Random
from statistics import mean
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._homes import TIMEOUT_S, in_virtual_time, link_of

SETTINGS: dict[str, Any] = {"peers": 300, "witnesses": 4}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure how soon the witnesses are linked to each other, and the degree of the overlay."""
    return in_virtual_time(_measure, settings["peers"], settings["witnesses"], seed)


async def _measure(count: int, witness_count: int, seed: int) -> Measures:
    random, network = Random(seed), gb.MemoryNetwork(seed=seed, link=link_of(50))
    keys = [gb.Keypair.from_seed(random.randbytes(32)) for _ in range(count)]
    others = count - witness_count
    ids = {key.peer_id for key in keys[others:]}
    genesis = gb.Genesis("meeting", [gb.Market("TEA")], witnesses=sorted(ids))
    peers: list[gb.Peer] = []
    async with AsyncExitStack() as stack:
        for index, key in enumerate(keys):
            if index == others:
                await trio.sleep(10)  # the overlay forms
            opening = gb.open_peer(
                genesis,
                key,
                transport=network.transport(str(index)),
                bootstrap=[str(random.randrange(min(index, others)))] if index else [],
                seed=seed * 1_000 + index,
            )
            peers.append(await stack.enter_async_context(opening))
        began_s = trio.current_time()
        with trio.fail_after(TIMEOUT_S):
            while not all(ids - {peer.peer_id} <= {*peer.peers()} for peer in peers[others:]):
                await trio.sleep(0.05)
        met_s, degrees = trio.current_time() - began_s, [len(peer.peers()) for peer in peers]
    return {"met_s": met_s, "mean_degree": mean(degrees), "highest_degree": max(degrees)}
