"""Flooding: the fastest protocol on given links, and the most wasteful."""

from dataclasses import dataclass

import gossipbook as gb


@dataclass
class Flood(gb.sim.Gossiper):
    """Push each new entry to all other links, until it has made ``ttl`` hops."""

    ttl: int = 16

    def on_entry(self, entry, sender, hops):
        if hops < self.ttl:
            self.push(set(self.links) - {sender}, entry)
