"""A fixed topology: the only links that the peers of a cluster may have.

The peers run the usual overlay management. Each gets its neighbours as bootstrap addresses, which
it redials forever, and a configuration under which it dials them all and learns of nobody else.
"""

from collections.abc import Iterable
from dataclasses import replace

from gossipbook.errors import UsageError
from gossipbook.gossip.components import TransportTraits
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.util.plain import plain

NEVER_US = 1 << 62


class Topology:
    """An undirected graph on the peers' indices. Raises UsageError for an invalid pair."""

    def __init__(self, pairs: Iterable[Iterable[int]], *, peers: int) -> None:
        if not isinstance(pairs, Iterable):
            raise UsageError(f"topology={pairs!r}; give pairs of peers, such as [(0, 1), (1, 2)]")
        self.pairs = sorted({_checked_pair(pair, peers) for pair in pairs})
        self.neighbours: list[list[int]] = [[] for _ in range(peers)]
        for first, second in self.pairs:
            self.neighbours[first].append(second)
            self.neighbours[second].append(first)

    def config_of(self, index: int, config: GossipConfig) -> GossipConfig:
        """Return the configuration under which a peer keeps exactly the links to its neighbours."""
        degree = max(1, len(self.neighbours[index]))
        return replace(
            config,
            links_dialled=degree,
            link_limit=degree,
            address_book_limit=degree,
            peers_sample=0,
            renew_us=NEVER_US,
        )

    def transport_of(self, index: int) -> TransportTraits:
        """Return a peer's transport. It has no tunnels, which would be additional links."""
        others = len(self.neighbours) - 1
        return TransportTraits(reaches_everyone=len(self.neighbours[index]) == others)

    def components(self, indices: Iterable[int]) -> list[list[int]]:
        """Return the connected components of the graph that only these peers form."""
        unvisited = set(indices)
        components = []
        for start in sorted(unvisited):
            if start not in unvisited:
                continue
            unvisited.remove(start)
            component = [start]
            for index in component:  # grows: a breadth-first search
                reached = unvisited.intersection(self.neighbours[index])
                unvisited -= reached
                component += reached
            components.append(sorted(component))
        return components


def _checked_pair(pair: Iterable[int], peers: int) -> tuple[int, int]:
    """Return the pair with its lower index first."""
    ends = list(pair) if isinstance(pair, Iterable) else []
    indices = sorted({end for end in map(plain, ends) if type(end) is int and 0 <= end < peers})
    if len(ends) != 2 or len(indices) != 2:
        raise UsageError(
            f"topology has the pair {pair!r}; give two different peers from 0 to {peers - 1}"
        )
    return indices[0], indices[1]
