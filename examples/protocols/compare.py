"""Spread one order with each protocol of this folder, without the built-in repair."""

from flood import Flood
from mesh import Mesh
from plumtree import Plumtree
from pull import Pull
from rumour import Rumour

import gossipbook as gb

PEERS = 16
GENESIS = gb.Genesis("protocols", [gb.Market("TEA")])
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)

print("protocol  reached  duplicates  hops  seconds")
for protocol in Flood, Rumour, Plumtree, Mesh, Pull:
    cluster = gb.sim.Cluster(
        GENESIS, peers=PEERS, gossiper=protocol, repair=False, track_arrivals=True
    )
    cluster.run_for(3)  # the peers link
    for _ in range(2):  # the first order builds Plumtree's tree
        receipt = cluster.submit(0, ORDER)
        cluster.run_for(2)
    arrivals = cluster.arrivals(receipt)
    duplicates = len(cluster.copies(receipt))
    hops = max(arrival.hops for arrival in arrivals)
    seconds = arrivals[-1].at_s - arrivals[0].at_s
    print(f"{protocol.__name__:8} {len(arrivals):8} {duplicates:11} {hops:5} {seconds:8.3f}")
