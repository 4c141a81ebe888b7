"""A mass failure: how soon the survivors have an order that one of them submits at that moment."""

from random import Random
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import GENESIS, delivery_s, trade
from bench.worlds._phase import random_phase_s

SETTINGS: dict[str, Any] = {
    "case": "",
    "peers": 100,
    "share": 0.9,  # of the peers crash
    "gap_s": 0.0,  # between the orders before the crash; 0 for none
    "warm_s": 20.0,  # long enough for idle links to rest
    "phase_s": ...,  # from the warm-up until the crash; by default random
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Crash a share of the peers at once, at a random phase of their timers."""
    count, random = settings["peers"], Random(seed)
    doomed = round(settings["share"] * count)
    if not 0 <= doomed < count:
        raise gb.UsageError(f"share = {settings['share']}; give a share that leaves a survivor")
    cluster = gb.sim.Cluster(GENESIS, peers=count, seed=seed, track_arrivals=True)
    shuffled = random.sample(range(count), count)
    seconds = settings["warm_s"] + settings.get("phase_s", random_phase_s(seed))
    cluster.run_for(min(seconds, 2))  # the overlay forms
    trade(cluster, random, shuffled, gap_s=settings["gap_s"], seconds=max(0, seconds - 2))
    for index in shuffled[:doomed]:
        cluster.crash(index)
    return {"all_s": delivery_s(cluster, author=shuffled[-1])}
