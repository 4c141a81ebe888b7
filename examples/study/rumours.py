"""The functions of rumours.toml: textbook push gossip, in which nothing repairs a missed push."""

from itertools import combinations

import gossipbook as gb

PEERS = 32


def complete(peers, degree, random):
    return combinations(range(peers), 2)


def blind(sender, author, candidates, random, *, pushes):
    """Draw each target from all peers. A push to one that is known to have the entry is wasted."""
    drawn = {random.below(PEERS) for _ in range(pushes)}
    return [peer for peer in candidates if peer in drawn]


def spread(cluster, random):
    """Spread one order of each peer, and return the share of the peers that an order misses.

    A peer's second order would bring its first along.
    """
    order = gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1)
    receipts = [cluster.submit(author, order) for author in range(PEERS)]
    cluster.run_for(3)
    reached = sum(len(cluster.arrivals(receipt)) for receipt in receipts)
    return {"residue": 1 - reached / (PEERS * len(receipts))}
