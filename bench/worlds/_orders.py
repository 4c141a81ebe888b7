"""Single orders in a simulated cluster that tracks their arrivals."""

from collections.abc import Sequence
from math import inf
from random import Random

import gossipbook as gb

GENESIS = gb.Genesis("single orders", [gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
DEADLINE_S = 300


def crossing_order(random: Random) -> gb.LimitOrder:
    """Return a random order from a range of prices in which most orders trade."""
    price, quantity = random.randint(97, 103), random.randint(1, 9)
    side: gb.Side = "buy" if random.random() < 0.5 else "sell"
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity)


def delivery_s(cluster: gb.sim.Cluster, *, author: int) -> float:
    """Submit an order, and return the time until all live peers have it."""
    began_s, live = cluster.now, sum(peer.alive for peer in cluster.peers)
    receipt = cluster.submit(author, ORDER)
    while len(cluster.arrivals(receipt)) < live:
        if cluster.now > began_s + DEADLINE_S:
            return inf
        cluster.run_for(0.05)
    return cluster.arrivals(receipt)[-1].at_s - began_s


def trade(
    cluster: gb.sim.Cluster, random: Random, authors: Sequence[int], *, gap_s: float, seconds: float
) -> None:
    """Run for ``seconds``, with an order of a random author every ``gap_s``; with 0, none."""
    end_s = cluster.now + seconds
    while gap_s and end_s - cluster.now > 0.001:
        cluster.submit(random.choice(authors), ORDER)
        cluster.run_for(min(gap_s, end_s - cluster.now))
    cluster.run_for(max(0, end_s - cluster.now))
