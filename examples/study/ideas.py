"""The functions of the studies in docs/guides/experiments.md, of which study.py is the first.

`one` and `spread` measure the residue of a push without repair, in this scenario:

    {"peers": 16, "push": one, "repair": False, "play": spread, "seeds": 20}
"""

import gossipbook as gb
from gossipbook.randomness import SeededRandom


def flood(sender: int, author: int, candidates: list[int], random: SeededRandom) -> list[int]:
    """Push to every linked peer that may lack the entry."""
    return candidates


def one(sender: int, author: int, candidates: list[int], random: SeededRandom) -> list[int]:
    """Push to one random linked peer."""
    return random.sample(candidates, 1)


def spread(cluster: gb.sim.Cluster, random: SeededRandom) -> dict[str, float]:
    """Return the share of the peers that one order has not reached after three seconds."""
    receipt = cluster.submit(0, gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1))
    cluster.run_for(3)
    return {"residue": 1 - len(cluster.arrivals(receipt)) / len(cluster.peers)}


def curve(cluster: gb.sim.Cluster, random: SeededRandom) -> dict[str, list[int]]:
    """Return the number of peers that have one order, every 20 ms."""
    receipt = cluster.submit(0, gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1))
    times_ms, reached = range(20, 100, 20), []
    for _ in times_ms:
        cluster.run_for(0.02)
        reached.append(len(cluster.arrivals(receipt)))
    return {"ms": list(times_ms), "reached": reached}
