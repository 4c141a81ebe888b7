"""A mesh like that of libp2p's gossipsub 1.0, without its topics and scores.

Each peer floods a *mesh* of about ``degree`` of its links. At each heartbeat, it corrects the size
of the mesh, and tells some other links the names of its recent entries.
"""

from collections import deque
from dataclasses import dataclass

import gossipbook as gb


@dataclass
class Mesh(gb.sim.Gossiper):
    """Flood a mesh, and gossip about what it may have missed."""

    degree: int = 6
    heartbeat_s: float = 1.0

    def on_start(self):
        self.mesh = set()
        self.recent = deque([[]], maxlen=3)  # the new entries of the last three heartbeats
        self.after(self.random.random() * self.heartbeat_s, self.heartbeat)

    def on_entry(self, entry, sender, hops):
        self.recent[-1].append(entry)
        self.push(self.mesh - {sender}, entry)

    def heartbeat(self):
        self.after(self.heartbeat_s, self.heartbeat)
        if len(self.mesh) < self.degree * 2 / 3:
            grafted = self.sample_outside(self.degree - len(self.mesh))
            self.mesh.update(grafted)
            self.send(grafted, "graft")
        elif len(self.mesh) > self.degree * 2:
            pruned = self.random.sample(sorted(self.mesh), len(self.mesh) - self.degree)
            self.mesh.difference_update(pruned)
            self.send(pruned, "prune")
        names = [entry for entries in self.recent for entry in entries]
        if names:
            self.send(self.sample_outside(self.degree), "have", names)
        self.recent.append([])

    def sample_outside(self, count):
        return self.random.sample([peer for peer in self.links if peer not in self.mesh], count)

    def on_message(self, sender, kind, names):
        if kind == "graft":
            self.mesh.add(sender)
        elif kind == "prune":
            self.mesh.discard(sender)
        elif kind == "have":
            missing = [entry for entry in names if entry not in self.entries]
            if missing:
                self.send(sender, "want", missing)
        elif kind == "want":
            for entry in names:
                if entry in self.entries:
                    self.push(sender, entry)

    def on_link_down(self, peer):
        self.mesh.discard(peer)
