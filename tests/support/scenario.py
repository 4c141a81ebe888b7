"""A small simulated network and a steady order flow, for scenario tests."""

from collections.abc import Iterable, Sequence

from oracles.judge import watch

import gossipbook as gb
from gossipbook.randomness import SeededRandom

GENESIS = gb.Genesis("scenario", [gb.Market("ONE"), gb.Market("TWO")])
WITNESSES = 0
"""The default number of witnesses, which are the first peers of a cluster."""


def cluster_of(
    peers: int = 5, *, seed: int = 0, settled_s: float = 0.5, **options: object
) -> gb.sim.Cluster:
    """Return a connected cluster. After every step, it checks that peers persist their own entries
    and votes before sending them, and that their seals agree.
    """
    options = {"witnesses": min(WITNESSES, peers), **options}
    cluster = gb.sim.Cluster(GENESIS, peers=peers, seed=seed, **options)  # type: ignore[arg-type]
    watch(cluster)
    cluster.run_for(settled_s)
    return cluster


def limit(
    side: str = "buy", price: int = 100, quantity: int = 1, market: str = "ONE"
) -> gb.LimitOrder:
    return gb.LimitOrder(market, side, price=price, quantity=quantity)  # type: ignore[arg-type]


def trade(
    cluster: gb.sim.Cluster,
    orders: int,
    *,
    at: Sequence[int],
    per_s: int = 100,
    seed: int = 0,
    prices: Iterable[int] = range(97, 104),
    lots: int = 9,
) -> list[gb.Receipt]:
    """Submit this many random limit orders at a steady rate, round-robin over the peers ``at``."""
    random = SeededRandom(seed)
    choices = list(prices)
    receipts = []
    for number in range(orders):
        order = gb.LimitOrder(
            random.choice(["ONE", "TWO"]),
            random.choice(["buy", "sell"]),
            price=random.choice(choices),
            quantity=random.between(1, lots),
        )
        receipts.append(cluster.submit(at[number % len(at)], order))
        cluster.run_for(1 / per_s)
    return receipts


def events_of(cluster: gb.sim.Cluster, index: int, kind: type) -> list[object]:
    return [event for event in cluster.peers[index].events if isinstance(event, kind)]
