"""The CPU cost of a property test that runs two small trading programs under the default fault
schedules.
"""

from contextlib import suppress
from hashlib import sha256
from importlib.util import find_spec
from statistics import mean
from time import process_time
from typing import Any
from unittest.mock import patch

import trio

import gossipbook as gb
from bench.worlds import Measures, MissingFeature

SETTINGS: dict[str, Any] = {"peers": 4, "witnesses": 4, "store": "memory", "examples": 100}

GENESIS = gb.Genesis("bench programs", [gb.Market("TEA")])
LOTS = 5


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the CPU time per Hypothesis example."""
    if find_spec("hypothesis") is None:
        raise MissingFeature("Hypothesis, which gossipbook.testing needs")
    import hypothesis

    from gossipbook import testing

    strategy = testing.schedules(GENESIS, peers=settings["peers"], witnesses=settings["witnesses"])
    schedules = []

    @hypothesis.seed(seed)
    @hypothesis.settings(
        max_examples=settings["examples"],
        deadline=None,
        database=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(schedule=strategy)
    def example(schedule: testing.Schedule) -> None:
        schedules.append(schedule)
        testing.run_programs(schedule, GENESIS, {0: _buyer, 1: _seller}, store=settings["store"])

    # Hypothesis also draws constants from the source of local modules, which would give each
    # commit different examples. It has no setting for that.
    with patch("hypothesis.internal.conjecture.providers.is_local_module_file", lambda _: False):
        start_s = process_time()
        example()
        spent_s = process_time() - start_s
    return {
        "example_cpu_s": spent_s / len(schedules),
        "example_faults": mean(len(schedule.faults) for schedule in schedules),
        "examples_hash": sha256(repr(schedules).encode()).hexdigest()[:8],
    }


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
