"""Repeat the experiments of Demers et al. and of Plumtree's authors, which takes about 2 minutes.

docs/design/validation.md compares the output with the papers.
"""

from itertools import combinations
from random import Random
from statistics import fmean, stdev

from flood import Flood
from plumtree import Plumtree
from rumour import Rumour

import gossipbook as gb

GENESIS = gb.Genesis("published", [gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
LINKS_PER_PEER = 5
NO_PINGS = gb.GossipConfig(ping_us=10**12)  # nothing fails here, so they would only cost CPU time


def main():
    print("table k  residue, traffic, t_ave and t_last, each with its standard error")
    cluster = fully_linked(100)
    for table in 1, 2:
        for k in range(1, 6):
            columns = zip(*spread_rumours(cluster, 50, table=table, k=k), strict=True)
            cells = [f"{fmean(c):8.4f} {stdev(c) / len(c) ** 0.5:6.4f}" for c in columns]
            print(f"{table:5} {k}", *cells)
    print("protocol senders  redundancy  control messages per peer  last hop")
    for protocol, senders in (Flood, 1), (Plumtree, 1), (Plumtree, 10):
        redundancy, control, hops = broadcast(protocol, peers=200, senders=senders)
        print(f"{protocol.__name__:8} {senders:7} {redundancy:11.2f} {control:26.2f} {hops:9.1f}")


def linked(peers, pairs, gossiper):
    cluster = gb.sim.Cluster(
        GENESIS,
        peers=peers,
        topology=pairs,
        link=gb.Link(latency=(0.001, 0.001)),
        config=NO_PINGS,
        gossiper=gossiper,
        repair=False,
        track_arrivals=gossiper is not CountedRumour,
    )
    while sum(len(cluster.gossiper_of(index).links) for index in range(peers)) < 2 * len(pairs):
        cluster.run_for(0.5)
    cluster.run_for(1)
    return cluster


# -------------------------------------------------------------------- Demers et al.


class CountedRumour(Rumour):
    """Notes when each rumour has arrived, and how many pushes have brought it."""

    def on_start(self):
        super().on_start()
        self.heard_s, self.pushes = {}, {}

    def on_entry(self, entry, sender, hops):
        super().on_entry(entry, sender, hops)
        self.heard_s[entry] = self.now
        self.pushes[entry] = 0 if sender is None else 1

    def on_duplicate(self, entry, sender, hops):
        super().on_duplicate(entry, sender, hops)
        self.pushes[entry] += 1


def fully_linked(peers):
    return linked(peers, list(combinations(range(peers), 2)), CountedRumour)


def spread_rumours(cluster, count, *, table, k):
    """Return the residue, traffic, mean delay and last delay of each of ``count`` rumours.

    The gossipers are asked, and not ``cluster.arrivals``, so gaps in the logs do not matter.
    """
    gossipers = [cluster.gossiper_of(peer.index) for peer in cluster.peers]
    for gossiper in gossipers:
        gossiper.k = k
        gossiper.feedback = gossiper.counter = table == 1
    round_s = gossipers[0].round_s
    cluster.run_for(1.5 * round_s - cluster.now % round_s)  # to the middle of a gossip round
    began_s, entries = cluster.now, []
    for number in range(count):
        author = number % len(gossipers)
        entries.append(gb.sim.EntryRef(author, cluster.submit(author, ORDER).command_id.seq))
    while any(gossiper.hot for gossiper in gossipers):
        cluster.run_for(round_s)
    results = []
    for entry in entries:
        informed = [gossiper for gossiper in gossipers if entry in gossiper.entries]
        times_s = [other.heard_s[entry] for other in informed if other.index != entry.author]
        rounds = [1 + (time_s - began_s) // round_s for time_s in times_s]
        residue = 1 - len(informed) / len(gossipers)
        traffic = sum(gossiper.pushes[entry] for gossiper in informed) / len(gossipers)
        results.append((residue, traffic, fmean(rounds), max(rounds)))
    return results


# -------------------------------------------------------------------- Plumtree


def broadcast(protocol, *, peers, senders):
    """Return the redundancy, the control messages per peer and the last hop, as means over one
    order of each sender. An earlier order of peer 0 has built Plumtree's tree.
    """
    cluster = linked(peers, regular_graph(peers), protocol)
    cluster.submit(0, ORDER)
    cluster.run_for(0.5)
    kinds = []
    cluster.on_message(lambda message: kinds.append(message.kind))
    receipts = [cluster.submit(sender, ORDER) for sender in range(senders)]
    cluster.run_for(0.5)
    arrivals = [cluster.arrivals(receipt) for receipt in receipts]
    assert all(len(reached) == peers for reached in arrivals)
    duplicates = fmean(len(cluster.copies(receipt)) for receipt in receipts)
    control = sum(kind.startswith("Control") for kind in kinds) / senders
    last_hop = fmean(max(arrival.hops for arrival in reached) for reached in arrivals)
    return duplicates / (peers - 1), control / peers, last_hop


def regular_graph(peers):
    """Return random pairs that give each of an even number of peers the same number of links."""
    random, pairs = Random(1), set()
    while len(pairs) < LINKS_PER_PEER * peers // 2:
        order = sorted(range(peers), key=lambda _: random.random())
        matching = {frozenset(order[at : at + 2]) for at in range(0, peers, 2)}
        if pairs.isdisjoint(matching):
            pairs |= matching
    return pairs


if __name__ == "__main__":
    main()
