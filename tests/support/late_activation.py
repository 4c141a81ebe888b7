"""A cluster whose peers behave like 0.3 until they are upgraded, so that the upgrade seal comes
late. Tests with the released code are in ``tests/released/``."""

from __future__ import annotations

from collections import Counter
from typing import Any

from gossipbook.gossip import interface as gossip
from gossipbook.gossip.capabilities import Capability
from gossipbook.replica.replica import Replica
from gossipbook.sim import Cluster, SentMessage, SimulatedPeer


class RollingUpgrade(Cluster):
    """A cluster whose outdated peers announce no capability and are never ready to upgrade."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.outdated: set[int] = set()
        self.withholds_sums = False
        """Whether votes on trade totals are dropped, so that peers lack positions after state sync.
        Among the witnesses, only peer 0 is affected: if a quorum lacked the totals, positions would
        restart at 0.
        """
        self.has_lost_positions = False
        """Whether, before activation, too few witnesses had the positions to certify them."""
        self.failing_ledgers: set[int] = set()
        """The peers whose writes to the ledger fail, while those to the store succeed."""
        self.unledgered: dict[int, int] = {}
        """For each peer, the length of its own log when it last skipped trades from before the
        ledger's start.
        """
        self.tally: Counter[str] = Counter()
        super().__init__(*args, **kwargs)

    def begin_outdated(self, *, withhold_sums: bool = False) -> None:
        """Make every correct peer outdated. Nothing may be sealed yet."""
        self.withholds_sums = withhold_sums
        for peer in self.correct_peers:
            assert not peer.replica.is_upgraded
            self.outdated.add(peer.index)
            _mask(peer)

    def upgrade(self, index: int) -> None:
        """Restart an outdated peer with the current version."""
        self.outdated.remove(index)
        if self.peers[index].alive:
            self.leave(index)
            self.restart(index)

    def _start(self, peer: SimulatedPeer, contacts: list[int], **kwargs: Any) -> None:
        super()._start(peer, contacts, **kwargs)
        if peer.index in self.outdated:
            _mask(peer)
        if peer.correct:
            self._count_recoveries(peer)

    def _count_recoveries(self, peer: SimulatedPeer) -> None:
        replica, sums = peer.replica, peer.running.trade_totals
        install_checkpoint, obtain, lacked = replica.install_checkpoint, sums.obtain, set()

        def counted_install(checkpoint: Any, **kwargs: Any) -> Any:
            if checkpoint.number <= replica.sealed.number:
                return install_checkpoint(checkpoint, **kwargs)
            self.tally["state syncs"] += 1
            extension, counts = checkpoint.extension, _final_trade_counts(replica)
            updates = install_checkpoint(checkpoint, **kwargs)
            self._note_lost_positions(replica.sealed.membership)
            ledgers = zip(extension.ledgers, counts, strict=False) if extension else ()
            if extension is None or any(count < ledger.first for ledger, count in ledgers):
                self.unledgered[peer.index] = replica.head(peer.peer_id).length
            return updates

        def counted_obtain(seal: Any) -> bool:
            has_sums = obtain(seal)
            if not has_sums and seal.id not in lacked:
                lacked.add(seal.id)
                self.tally["upgrade seals met without the positions"] += 1
            return has_sums

        replica.install_checkpoint, sums.obtain = counted_install, counted_obtain

    def _note_lost_positions(self, membership: Any) -> None:
        witnesses = [peer for peer in self.correct_peers if peer.peer_id in membership.witnesses]
        lacking = sum(not peer.replica.pruned_history.is_certified for peer in witnesses)
        self.has_lost_positions |= lacking >= membership.quorum

    def _use_ledger(self, peer: SimulatedPeer, request: Any) -> gossip.Input:
        if isinstance(request, gossip.WriteBlocks) and peer.index in self.failing_ledgers:
            self.tally["failed ledger writes"] += 1
            return gossip.BlocksWritten(False)
        return super()._use_ledger(peer, request)

    def _transmit(self, peer: SimulatedPeer, send: gossip.Send) -> None:
        kind = SentMessage(0, 0, 0, (), send.data).kind
        if kind == "Block" and peer.correct and len(send.data) > 64:
            self.tally["blocks served"] += 1
        if kind == "SumVotes" and self.withholds_sums and send.link in peer.connections:
            receiver = self.peers[peer.connections[send.link].other_end(peer.index)[0].peer]
            if receiver.index == 0 or receiver.peer_id not in peer.membership.witnesses:
                return
        super()._transmit(peer, send)


def _final_trade_counts(replica: Replica) -> list[int]:
    return [replica.market(market.symbol).final_trade_count for market in replica.genesis.markets]


def _mask(peer: SimulatedPeer) -> None:
    protocol = peer.running
    protocol._peering.announce(Capability.LEDGER | Capability.READY, False, at_once=True)
    protocol.activation._evaluate_readiness = lambda: False
