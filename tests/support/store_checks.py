"""What must hold of simulated stores after every step, for ``Cluster.on_step``."""

from __future__ import annotations

from gossipbook.identity import PeerId
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId
from gossipbook.log.seal import FINAL, SKIP, Vote
from gossipbook.sim.cluster import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer


class StoresWithoutGaps:
    """Each log in each store is whole: every entry continues the one before it, none is there
    twice. So what a start reads is what was written, however writes failed.

    Looks only at what was written since the step before; a store that was put back is read anew.
    """

    def __init__(self) -> None:
        self._read: dict[int, tuple[int, Entry]] = {}  # by peer: how many, and the latest
        self._ends: dict[int, dict[PeerId, tuple[int, EntryId]]] = {}

    def __call__(self, cluster: Cluster) -> None:
        for peer in cluster.peers:
            entries = peer.store.entries
            if entries and self._read.get(peer.index) != (len(entries), entries[-1]):
                self._look(peer)

    def _look(self, peer: SimulatedPeer) -> None:
        entries = peer.store.entries
        read, latest = self._read.get(peer.index, (0, None))
        if len(entries) < read or (read and entries[read - 1] is not latest):
            read = 0  # it was lost or put back, and may have as many entries again
        ends = self._ends.setdefault(peer.index, {}) if read else {}
        self._ends[peer.index] = ends
        for entry in entries[read:]:
            length, head = ends.get(entry.author, (0, NO_ENTRY))
            assert (entry.seq, entry.prev) == (length, head), (
                f"the store of peer {peer.index} holds {length} entries of that log, and then "
                f"{entry!r}"
            )
            ends[entry.author] = (entry.seq + 1, entry.id)
        self._read[peer.index] = len(entries), entries[-1]


class VotesAgree:
    """No honest witness contradicts itself, whatever its store lost, from the second seal on: it
    votes for one value of a kind in a view, and never says both "final" and "skip"."""

    def __init__(self) -> None:
        self._latest: dict[int, Vote] = {}  # by peer: of those in its store
        self._said: dict[tuple[PeerId, int, int, int], bytes] = {}

    def __call__(self, cluster: Cluster) -> None:
        for peer in cluster.peers:
            votes = peer.store.votes
            if peer.correct and votes and votes[-1] is not self._latest.get(peer.index):
                self._latest[peer.index] = votes[-1]
                self._look(peer)

    def _look(self, peer: SimulatedPeer) -> None:
        for number, view, kind, value, witness, _ in peer.store.votes:
            if witness != peer.peer_id or number == 1:
                continue
            said = self._said.setdefault((witness, number, view, kind), value)
            assert said == value, f"peer {peer.index} voted twice in view {view} of seal {number}"
            excluded = {FINAL: SKIP, SKIP: FINAL}.get(kind, kind)
            assert kind == excluded or (witness, number, view, excluded) not in self._said, (
                f'peer {peer.index} said "final" and "skip" in view {view} of seal {number}'
            )
