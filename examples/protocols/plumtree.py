"""Plumtree, from Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees".

It begins as a flood. A link that delivers a duplicate is *pruned*: it becomes lazy, and carries
only the names of entries. The other links then form a spanning tree. A peer that hears of an entry
but does not get it *grafts* a lazy link back into the tree.
"""

from dataclasses import dataclass

import gossipbook as gb


@dataclass
class Plumtree(gb.sim.Gossiper):
    """Push along a tree, and announce on the other links."""

    wait_s: float = 0.2  # how long the tree may take longer than an announcement

    def on_start(self):
        self.lazy = set()
        self.offers = {}  # for each missing entry, the links that have announced it

    def on_entry(self, entry, sender, hops):
        self.lazy.discard(sender)
        others = set(self.links) - {sender}
        self.push(others - self.lazy, entry)
        self.send(others & self.lazy, "have", entry)

    def on_duplicate(self, entry, sender, hops):
        self.lazy.add(sender)
        self.send(sender, "prune")

    def on_message(self, sender, kind, entry):
        if kind == "prune":
            self.lazy.add(sender)
        elif kind == "graft" and entry in self.entries:
            self.lazy.discard(sender)
            self.push(sender, entry)
        elif kind == "have" and entry not in self.entries:
            if entry not in self.offers:
                self.offers[entry] = []
                self.after(self.wait_s, self.graft, entry)
            self.offers[entry].append(sender)

    def graft(self, entry):
        if entry in self.entries or not self.offers[entry]:
            del self.offers[entry]
            return
        peer = self.offers[entry].pop(0)
        self.lazy.discard(peer)
        self.send(peer, "graft", entry)
        self.after(self.wait_s / 2, self.graft, entry)  # then try the next offer

    def on_link_down(self, peer):
        self.lazy.discard(peer)
