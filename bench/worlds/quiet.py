"""The frames of a slow market, in an open network or in a class."""

from random import Random
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import GENESIS, ORDER, trade

SETTINGS: dict[str, Any] = {
    "case": "",
    "peers": 30,
    "guests": False,  # the first peer is the sole witness, and the others only dial her
    "gap_s": 0.0,  # between orders; 0 for none
    "seconds": 40.0,  # of counting: a multiple of the gap, and of the timers' periods
}

LEAD_S = 8
"""Orders before the counting, which leaves the waking of an idle network out."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Count the frames that the mean peer sends in a second, after each has written an entry."""
    count, gap_s, seconds = settings["peers"], settings["gap_s"], settings["seconds"]
    options: dict[str, Any] = {}
    if settings["guests"]:
        options = {"witnesses": 1, "dialable": [0], "advertise": False}
    cluster = gb.sim.Cluster(GENESIS, peers=count, seed=seed, **options)
    cluster.run_for(3)
    for index in range(count):
        cluster.submit(index, ORDER)
    cluster.run_for(22)  # the links rest
    random, authors = Random(seed), range(1 if settings["guests"] else 0, count)
    trade(cluster, random, authors, gap_s=gap_s, seconds=LEAD_S)
    sent: list[Any] = []
    cluster.on_message(sent.append)
    trade(cluster, random, authors, gap_s=gap_s, seconds=seconds)
    pings = [message for message in sent if message.kind in ("Ping", "Pong")]
    return {
        "frames_per_s": len(sent) / (count * seconds),
        "pings_per_s": len(pings) / (count * seconds),
        "peer_bytes_per_s": sum(message.size_bytes for message in sent) / (count * seconds),
    }
