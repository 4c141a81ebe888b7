"""The CPU time of idle peers. They are real, and run on a memory network in virtual time."""

from time import process_time
from typing import Any

import trio
from trio.testing import MockClock

import gossipbook as gb
from bench.worlds import Measures

SETTINGS: dict[str, Any] = {
    "peers": 9,
    "witnesses": 4,
    "resting": 20,  # orders, which the peers place in turn
    "seconds": 300,  # of idling
}
GENESIS = gb.Genesis("idle", [gb.Market("TEA")])
SETTLING_S = 20  # until the orders are final, and the links have their idle rate of pings


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return the CPU time of the mean peer in an idle second."""
    cpu_s = trio.run(_idle, settings, seed, clock=MockClock(autojump_threshold=0))
    return {"idle_cpu_ms": 1_000 * cpu_s / (settings["peers"] * settings["seconds"])}


async def _idle(settings: dict[str, Any], seed: int) -> float:
    count, witnesses = settings["peers"], settings["witnesses"]
    async with gb.open_peers(GENESIS, count, witnesses=witnesses, seed=seed) as peers:
        for number in range(settings["resting"]):
            order = gb.LimitOrder("TEA", "buy", price=100 + number, quantity=1)
            await peers[number % count].submit(order)
        await trio.sleep(SETTLING_S)
        began_s = process_time()
        await trio.sleep(settings["seconds"])
        return process_time() - began_s
