"""Own gossip protocols for drawn scenarios. A study copies this file, so it stands alone."""

import gossipbook as gb


class Flood(gb.sim.Gossiper):
    def on_entry(self, entry, sender, hops):
        self.push(set(self.links) - {sender}, entry)


class Batching(gb.sim.Gossiper):
    """Collects others' entries for a while, and relays them in one frame with many authors."""

    def on_start(self):
        self.batch = []

    def on_entry(self, entry, sender, hops):
        if sender is None:
            self.push(self.links, entry)
            return
        if not self.batch:
            self.after(0.3, self.flush)
        self.batch.append(entry)

    def flush(self):
        self.push(self.links, self.batch)
        self.batch = []


class Announcing(gb.sim.Gossiper):
    """Pushes only on request, so that most of its traffic is its own messages."""

    def on_entry(self, entry, sender, hops):
        self.send(set(self.links) - {sender}, "have", entry)

    def on_message(self, sender, kind, entry):
        if kind == "want" and entry in self.entries:
            self.push(sender, entry)
        elif kind == "have" and entry not in self.entries:
            self.send(sender, "want", entry)


def star(peers, degree, random):
    """A topology whose hub relays all entries, so that no other path hides a missed batch."""
    return [(0, leaf) for leaf in range(1, peers)]
