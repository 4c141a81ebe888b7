"""Repeat Maelstrom's broadcast figures, and solve its two challenges of efficient broadcast.

Both have 25 nodes. docs/design/validation.md compares the output with the published figures.
"""

from itertools import combinations
from random import Random
from statistics import median

from batched import Batched
from flood import Flood

import gossipbook as gb

NODES = 25
GENESIS = gb.Genesis("maelstrom", [gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)

GRID = [(a, b) for a, b in combinations(range(NODES), 2) if b == a + 5 or (b == a + 1 and b % 5)]
LINE = [(node - 1, node) for node in range(1, NODES)]
TREE = [((node - 1) // 4, node) for node in range(1, NODES)]
STAR = [(0, node) for node in range(1, NODES)]

FLOODS = {"grid": (GRID, 0.1), "line": (LINE, 0.01), "tree": (TREE, 0.1)}
"""The links of each published flood, and their latency in seconds."""

CHALLENGES = {"3d": 0.05, "3e": 0.25}
"""The period of the batches for each challenge, in seconds."""
OPERATIONS_PER_S = 100  # half of them are reads, which need no message


def main():
    print("flood  messages per broadcast  worst latency")
    for name, (pairs, latency_s) in FLOODS.items():
        messages, worst_s = flood(pairs, latency_s)
        print(f"{name:6} {messages:22.1f} {worst_s:12.3f} s")
    print("challenge  messages per operation  median latency  worst latency")
    for name, period_s in CHALLENGES.items():
        messages, latencies_s = challenge(period_s)
        print(
            f"{name:10} {messages:22.1f} {median(latencies_s):13.3f} s {max(latencies_s):12.3f} s"
        )
        challenge(period_s, partitioned=True)
    print("Both survive a partition.")


def linked(pairs, latency_s, gossiper):
    """Return a cluster with these links, and a list that collects its messages from now on."""
    cluster = gb.sim.Cluster(
        GENESIS,
        peers=NODES,
        topology=pairs,
        link=gb.Link(latency=(latency_s, latency_s)),
        store_delay=(0, 0),
        gossiper=gossiper,
        repair=False,
        track_arrivals=True,
    )
    cluster.run_for(3)
    messages = []
    cluster.on_message(messages.append)
    return cluster, messages


def latencies(cluster):
    """Wait until all nodes have every broadcast, and return the seconds that each has taken."""
    cluster.run_until_converged()
    arrivals = map(cluster.arrivals, cluster.receipts)
    return [reached[-1].at_s - reached[0].at_s for reached in arrivals]


def flood(pairs, latency_s):
    """Broadcast once from each node. Return the pushes per broadcast, and the worst latency."""
    cluster, messages = linked(pairs, latency_s, lambda: Flood(ttl=NODES))
    for node in range(NODES):
        cluster.submit(node, ORDER)
    worst_s = max(latencies(cluster))
    return sum(message.kind == "News" for message in messages) / NODES, worst_s


def challenge(period_s, *, seconds=4, partitioned=False):
    """Return the messages per operation, with the peers' own pings, and all latencies."""
    cluster, messages = linked(STAR, 0.1, lambda: Batched(period_s))
    random = Random(1)
    if partitioned:
        cluster.partition(random.sample(range(NODES), NODES // 2))
    operations = seconds * OPERATIONS_PER_S
    for _ in range(operations // 2):
        cluster.submit_nowait(random.randrange(NODES), ORDER)
        cluster.run_for(2 / OPERATIONS_PER_S)
    cluster.heal()
    latencies_s = latencies(cluster)
    cluster.run_for(period_s + 0.1)  # the last acknowledgements
    return len(messages) / operations, latencies_s


if __name__ == "__main__":
    main()
