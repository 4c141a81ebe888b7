"""Pull gossip, which is anti-entropy alone: nobody pushes an entry unasked.

Hardly any entry arrives twice, but each request grows with the number of authors.
"""

from dataclasses import dataclass

import gossipbook as gb


@dataclass
class Pull(gb.sim.Gossiper):
    """In each gossip round, tell one random link the first missing entry of each log."""

    round_s: float = 0.1

    def on_start(self):
        self.lengths = {}  # by author, up to the first gap
        for entry in self.entries:  # those that were stored before a restart
            self.on_entry(entry, None, 0)
        self.after(self.random.random() * self.round_s, self.ask)

    def on_entry(self, entry, sender, hops):
        length = self.lengths.get(entry.author, 0)
        while (entry.author, length) in self.entries:
            length += 1
        self.lengths[entry.author] = length

    def ask(self):
        self.after(self.round_s, self.ask)
        missing = [gb.sim.EntryRef(author, length) for author, length in self.lengths.items()]
        self.send(self.random.sample(self.links, 1), "pull", missing)

    def on_message(self, sender, kind, missing):
        their_lengths = dict(missing)
        for author, length in self.lengths.items():
            for seq in range(their_lengths.get(author, 0), length):
                self.push(sender, gb.sim.EntryRef(author, seq))
