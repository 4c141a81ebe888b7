"""Reliable broadcast in batches: push on every link until the other end has acknowledged."""

from dataclasses import dataclass

import gossipbook as gb

BATCH_ENTRIES = 100


@dataclass
class Batched(gb.sim.Gossiper):
    """Every ``period_s``, send each link one frame with what it has not acknowledged.

    An entry is repeated after ``retry_s``, so the protocol survives loss, partitions and restarts.
    """

    period_s: float = 0.05
    retry_s: float = 1.0

    def on_start(self):
        self.unacknowledged = {}  # for each link, when each entry is to be sent next
        self.received = {}  # for each link, the entries to acknowledge
        self.after(self.random.random() * self.period_s, self.flush)

    def on_link_up(self, peer):  # it may have missed or lost anything
        self.unacknowledged[peer] = dict.fromkeys(self.entries, self.now)
        self.received[peer] = []

    def on_link_down(self, peer):
        del self.unacknowledged[peer], self.received[peer]

    def on_entry(self, entry, sender, hops):
        for due_s in self.unacknowledged.values():
            due_s[entry] = self.now
        if sender is not None:
            self.on_duplicate(entry, sender, hops)

    def on_duplicate(self, entry, sender, hops):
        if sender in self.links:
            self.unacknowledged[sender].pop(entry, None)
            self.received[sender].append(entry)

    def on_message(self, sender, kind, entries):
        for entry in entries:
            self.unacknowledged[sender].pop(entry, None)

    def flush(self):
        for peer in self.links:
            due_s = self.unacknowledged[peer]
            batch = [entry for entry in due_s if due_s[entry] <= self.now][:BATCH_ENTRIES]
            self.push(peer, batch)
            due_s.update(dict.fromkeys(batch, self.now + self.retry_s))
            if self.received[peer]:
                self.send(peer, "ack", self.received[peer])
                self.received[peer] = []
        self.after(self.period_s, self.flush)
