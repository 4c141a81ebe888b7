"""Rumour mongering, from Demers et al., "Epidemic Algorithms for Replicated Database Maintenance".

In each gossip round, a peer pushes each *hot* entry to a random link, until it loses interest. Some
peers are never reached: their share is the *residue*, which falls as ``k`` grows.
"""

from dataclasses import dataclass

import gossipbook as gb


@dataclass
class Rumour(gb.sim.Gossiper):
    """The paper's table 1 has feedback and a counter, and its table 2 has neither."""

    k: int = 4
    feedback: bool = True  # only needless pushes cost interest; otherwise all do ("blind")
    counter: bool = True  # stop after k of them in a row; otherwise with probability 1/k ("coin")
    round_s: float = 0.1  # at least a round trip, so that feedback arrives in time

    def on_start(self):
        self.hot = {}  # each entry's count
        self.fresh = set()  # the entries that have arrived in this gossip round
        self.after(self.round_s - self.now % self.round_s, self.tick)  # all peers are in step

    def tick(self):
        self.after(self.round_s, self.tick)
        self.fresh.clear()
        for entry in list(self.hot):
            self.push(self.random.sample(self.links, 1), entry)
            if not self.feedback:
                self.lose_interest(entry)

    def on_entry(self, entry, sender, hops):
        self.hot[entry] = 0
        self.fresh.add(entry)
        if self.feedback and sender is not None:
            self.send(sender, "new", entry)

    def on_duplicate(self, entry, sender, hops):
        if self.feedback:  # the pushes of one gossip round count as simultaneous
            self.send(sender, "new" if entry in self.fresh else "known", entry)

    def on_message(self, sender, kind, entry):
        if entry not in self.hot:
            return
        if kind == "new":
            self.hot[entry] = 0
        else:
            self.lose_interest(entry)

    def lose_interest(self, entry):
        self.hot[entry] += 1
        if self.counter:
            has_enough = self.hot[entry] >= self.k
        else:
            has_enough = self.random.random() < 1 / self.k
        if has_enough:
            del self.hot[entry]
