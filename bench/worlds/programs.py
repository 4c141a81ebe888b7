"""The CPU cost of a property test that runs two small trading programs under the default fault
schedules.
"""

from __future__ import annotations

from contextlib import suppress
from importlib.util import find_spec
from statistics import mean
from time import process_time
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures, MissingFeature

SETTINGS: dict[str, Any] = {"peers": 4, "witnesses": 4, "store": "memory", "examples": 100}

GENESIS = gb.Genesis("bench programs", [gb.Market("TEA")])
LOTS = 5


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the CPU time per Hypothesis example."""
    if find_spec("gossipbook.testing") is None or find_spec("hypothesis") is None:
        raise MissingFeature("gossipbook.testing, or Hypothesis, which it needs")
    import hypothesis

    from gossipbook import testing

    strategy = testing.schedules(GENESIS, peers=settings["peers"], witnesses=settings["witnesses"])
    fault_counts = []

    @hypothesis.seed(seed)
    @hypothesis.settings(
        max_examples=settings["examples"],
        deadline=None,
        database=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(schedule=strategy)
    def example(schedule: testing.Schedule) -> None:
        fault_counts.append(len(schedule.faults))
        testing.run_programs(schedule, GENESIS, {0: _buyer, 1: _seller}, store=settings["store"])

    start_s = process_time()
    example()
    spent_s = process_time() - start_s
    return {"example_cpu_s": spent_s / len(fault_counts), "example_faults": mean(fault_counts)}


async def _buyer(peer: gb.Peer) -> None:
    order = gb.LimitOrder("TEA", "buy", price=100, quantity=2, time_in_force="ioc")
    while True:
        await trio.sleep(0.5)
        with suppress(gb.GossipbookError):
            if peer.position("TEA").quantity < LOTS:
                await peer.place(order)


async def _seller(peer: gb.Peer) -> None:
    while True:
        with suppress(gb.GossipbookError):
            await peer.submit(gb.LimitOrder("TEA", "sell", price=100, quantity=50), client_id=1)
            return
        await trio.sleep(0.5)
