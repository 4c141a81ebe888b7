"""Latency and rate of ``place`` at one member: real peers on a memory network, in virtual time."""

from __future__ import annotations

from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._homes import link_of, time_to_finality
from bench.worlds._requests import keypair_of

SETTINGS: dict[str, Any] = {"peers": 4, "round_trip_ms": 0, "single_calls": 21, "loop_calls": 100}
QUIET_S = 2.0


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the latency of single ``place`` calls on an idle network, and the rate of
    back-to-back calls.
    """
    return trio.run(_measure, settings, seed, clock=MockClock(autojump_threshold=0))


async def _measure(settings: dict[str, Any], seed: int) -> Measures:
    keys = [keypair_of(f"peer-{number}") for number in range(settings["peers"])]
    genesis = gb.Genesis("bench placing", [gb.Market("TEA")], [key.peer_id for key in keys])
    link = link_of(settings["round_trip_ms"])
    async with gb.open_peers(genesis, len(keys), keypairs=keys, link=link, seed=seed) as peers:
        single_s = []
        for number in range(settings["single_calls"]):
            await trio.sleep(QUIET_S)
            single_s.append(await time_to_finality(peers[0], number))
        loop_s = [await time_to_finality(peers[0], at) for at in range(settings["loop_calls"])]
    return {
        "place_ms": [1_000 * time_s for time_s in single_s],
        "place_per_s": len(loop_s) / sum(loop_s) if any(loop_s) else None,
    }
