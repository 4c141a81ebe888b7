"""Tenfold: the cost of an idle hub, and of ``exposure``, at a given size and at ten times that.

The peers are simulated. A meter is read only around the work of the peer in question. The
benchmark's meter is CPU time; tests pass one that counts executed lines.
"""

import gc
from collections.abc import Callable
from statistics import median
from time import process_time
from typing import Any
from unittest.mock import patch

import gossipbook as gb
from bench.worlds import Measures
from gossipbook.gossip.framework import interface
from gossipbook.log.clock import Instant

SETTINGS: dict[str, Any] = {
    "guests": 25,
    "resting": 1_000,  # orders of the peer that reads its exposure
    "seconds": 20,  # of idling
}
SYMBOL = "TEA"
LINK = gb.Link((0.002, 0.002))
LINKING_S = 4
TURNS_PER_S = 10
BATCH = 250
READ_COUNT = 15

Meter = Callable[[], float]


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Return each cost at the larger size, and its ratio to that at the smaller one."""
    gc.disable()  # a collection would charge one peer for the objects of all
    try:
        guests, seconds, resting = settings["guests"], settings["seconds"], settings["resting"]
        few, many = idle_hubs([guests, 10 * guests], seconds, process_time)
        short, long = [exposure(count, process_time) for count in (resting, 10 * resting)]
    finally:
        gc.enable()
    return {
        "idle_hub_times": many / few,
        "idle_hub_ms": 1_000 * many,
        "exposure_times": long / short,
        "exposure_us": 1_000_000 * long,
    }


def idle_hubs(guest_counts: list[int], seconds: int, meter: Meter) -> list[float]:
    """Return the cost of an idle second at each of several hubs. They take turns, because a
    machine's speed varies.
    """
    stars = [_star(count) for count in guest_counts]
    costs = [0.0] * len(stars)
    for _ in range(seconds * TURNS_PER_S):
        for place, star in enumerate(stars):
            costs[place] += _cost_of_turn(star, meter)
    return [cost / seconds for cost in costs]


def _star(guests: int) -> gb.sim.Cluster:
    """Return a linked cluster whose peer 0 is the sole witness, and alone can be dialled."""
    keys = [gb.Keypair.from_seed(number.to_bytes(32)) for number in range(1 + guests)]
    members = [key.peer_id for key in keys]
    genesis = gb.Genesis("class", [gb.Market(SYMBOL)], members, witnesses=members[:1])
    cluster = gb.sim.Cluster(
        genesis, peers=len(keys), keypairs=keys, link=LINK, dialable=[0], advertise=False
    )
    cluster.run_for(LINKING_S)
    assert len(cluster.peers[0].running.links) == guests, "some guests are not linked"
    return cluster


def _cost_of_turn(star: gb.sim.Cluster, meter: Meter) -> float:
    hub = star.peers[0].running
    handle, costs = hub.handle, []

    def metered(what: interface.Input, now: Instant) -> list[interface.Output]:
        start = meter()
        outputs = handle(what, now)
        costs.append(meter() - start)
        return outputs

    with patch.object(hub, "handle", metered):
        star.run_for(1 / TURNS_PER_S)
    return sum(costs)


def exposure(resting: int, meter: Meter) -> float:
    """Return the median cost of ``exposure``, if a fill has become final before each call."""
    cluster = gb.sim.Cluster(gb.Genesis("class", [gb.Market(SYMBOL)]), peers=1, witnesses=1)
    cluster.run_for(1)
    bids = [gb.LimitOrder(SYMBOL, "buy", price=1 + at % 100, quantity=1) for at in range(resting)]
    for start in range(0, resting, BATCH):
        cluster.submit(0, bids[start : start + BATCH])
    costs = []
    for sold in range(1, READ_COUNT + 1):
        cluster.submit(0, gb.LimitOrder(SYMBOL, "sell", price=1, quantity=1))
        cluster.run_for(0.2)
        before = meter()
        quantities = cluster.peers[0].exposure(SYMBOL)
        costs.append(meter() - before)
        assert quantities == {"buy": resting - sold, "sell": 0}
    return median(costs)
