"""Invariants of simulated stores, as ``Cluster.on_step`` hooks."""

from gossipbook.identity import PeerId
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId
from gossipbook.log.ids import LogId
from gossipbook.log.seal import FINAL, SKIP, Vote
from gossipbook.sim.cluster import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer


class StoresWithoutGaps:
    """Checks that each stored log is a hash chain without gaps or duplicates, so that a restart
    loads all that was written, whichever writes failed.

    Only entries written since the previous step are checked, unless the store was rolled back.
    """

    def __init__(self) -> None:
        self._read: dict[int, list[Entry]] = {}  # by peer
        self._ends: dict[int, dict[LogId, tuple[int, EntryId]]] = {}

    def __call__(self, cluster: Cluster) -> None:
        for peer in cluster.peers:
            entries, read = peer.store.entries, self._read.get(peer.index, [])
            if entries and (len(entries) != len(read) or entries[-1] is not read[-1]):
                self._check_store(peer)

    def _check_store(self, peer: SimulatedPeer) -> None:
        entries = peer.store.entries
        checked = self._read.get(peer.index, [])
        read = len(checked)
        if entries[:read] != checked:
            read = 0  # the store was lost or rolled back, and may have regrown to the same length
        ends = self._ends.setdefault(peer.index, {}) if read else {}
        self._ends[peer.index] = ends
        for entry in entries[read:]:
            length, head = ends.get(entry.author, (0, NO_ENTRY))
            assert (entry.seq, entry.prev) == (length, head), (
                f"the store of peer {peer.index} holds {length} entries of that log, and then "
                f"{entry!r}"
            )
            ends[entry.author] = (entry.seq + 1, entry.id)
        self._read[peer.index] = list(entries)


class VotesAgree:
    """Checks that no honest witness equivocates from the second seal on, whatever its store lost:
    in each view, it votes for one value per kind, and never both "final" and "skip".
    """

    def __init__(self) -> None:
        self._latest: dict[int, Vote] = {}  # by peer: the last vote in its store
        self._values: dict[tuple[PeerId, int, int, int], bytes] = {}

    def __call__(self, cluster: Cluster) -> None:
        for peer in cluster.peers:
            votes = peer.store.votes
            if peer.correct and votes and votes[-1] is not self._latest.get(peer.index):
                self._latest[peer.index] = votes[-1]
                self._check_store(peer)

    def _check_store(self, peer: SimulatedPeer) -> None:
        for number, view, kind, value, witness, _ in peer.store.votes:
            if witness != peer.peer_id or number == 1:
                continue
            first_value = self._values.setdefault((witness, number, view, kind), value)
            assert first_value == value, (
                f"peer {peer.index} voted twice in view {view} of seal {number}"
            )
            excluded = {FINAL: SKIP, SKIP: FINAL}.get(kind, kind)
            assert kind == excluded or (witness, number, view, excluded) not in self._values, (
                f'peer {peer.index} voted both "final" and "skip" in view {view} of seal {number}'
            )
