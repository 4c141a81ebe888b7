"""The one loss that a fault schedule may cause: a sole witness loses its store, and contradicts a
seal that only absent members hold (``docs/operations/recovery.md``, "What can still be lost").
"""

from types import SimpleNamespace

from gossipbook.log.seal import Seal
from gossipbook.sim import Cluster, SimulatedPeer
from gossipbook.sim.checkers import SealsAgree, _held_by

SIGNING_S = 30.0
"""Outlasts the recovery of a witness that has only just restarted, which may yet cause a loss."""


class LostSeals:
    """Takes the place of ``SealsAgree`` in a cluster with a sole witness. It verifies the condition
    of each loss, and checks all peers that the loss has not stranded.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        (self._witness,) = (it for it in cluster.peers if it.peer_id in cluster.genesis.witnesses)
        self._seals_agree = SealsAgree()
        self._signed: set[bytes] = set()
        self._committed: dict[bytes, int] = {}  # the seals' numbers
        self._abandoned: set[bytes] = set()

    def __call__(self, cluster: Cluster) -> None:
        if self._witness.alive:
            proposed = self._witness.running.finality.consensus.voting.seals.values()
            latest = [final.seal for final in self._witness.final_seals[-1:]]
            for seal in (*latest, *proposed):
                if seal.id not in self._signed:
                    self._on_signed(seal)
            self._committed.update((seal.id, seal.number) for seal in latest)
        stranded = self._holders_of(self._abandoned)
        rest = SimpleNamespace(
            genesis=cluster.genesis,
            peers=[peer for peer in cluster.peers if peer not in stranded],
            correct_peers=[peer for peer in cluster.correct_peers if peer not in stranded],
        )
        self._seals_agree(rest)

    def give_way(self) -> int:
        """Apply the manual's remedy: restart the stranded peers without their stores. Call it
        while all peers run. Return their number.
        """
        if self._witness.rolled_back:
            self._cluster.run_for(SIGNING_S)
        stranded = self._holders_of(self._abandoned)
        for peer in stranded:
            self._cluster.crash(peer.index)
        for peer in stranded:
            self._cluster.restart(peer.index, "lost", rejoin=True)
        return len(stranded)

    def _on_signed(self, seal: Seal) -> None:
        contradicted = {key for key, number in self._committed.items() if number >= seal.number}
        contradicted -= self._abandoned
        for holder in self._holders_of(contradicted):
            problem = f"the witness contradicts the seal {seal.number} of peer {holder.index}"
            assert self._witness.rolled_back, f"{problem}, although it has kept its store"
            assert not self._is_present(holder), f"{problem}, which is linked to it"
        self._abandoned |= contradicted
        self._signed.add(seal.id)

    def _holders_of(self, seal_ids: set[bytes]) -> list[SimulatedPeer]:
        return [peer for peer in self._cluster.peers if seal_ids and seal_ids & _held_by(peer)]

    def _is_present(self, holder: SimulatedPeer) -> bool:
        """Return whether a correct peer has reported to the witness, and can still reach it."""
        links = self._witness.running._peering.links.values()
        has_reported = any(link.peer_id == holder.peer_id and link.has_pinged for link in links)
        is_cut_off = self._cluster._network.is_cut_either_way(holder, self._witness)
        return has_reported and holder.correct and holder.alive and not is_cut_off
