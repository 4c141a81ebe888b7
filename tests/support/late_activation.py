"""Clusters in which the upgrade seal comes late, as on the stores of a release without a ledger.
Tests with real stores and released code are in ``tests/compatibility/released/`` and
``tests/compatibility/upgrade/``."""

from collections import Counter
from typing import Any

from support.levels import delay_activation

from gossipbook.gossip.framework import interface
from gossipbook.replica.replica import Replica
from gossipbook.sim import Cluster, SentMessage, SimulatedPeer
from gossipbook.sim.driver import Driver


class FailingLedgerDriver(Driver):
    def _use_ledger(self, peer: SimulatedPeer, request: Any) -> interface.Input:
        if (
            isinstance(request, interface.WriteBlocks)
            and peer.index in self._cluster.failing_ledgers
        ):
            self._cluster.tally["failed ledger writes"] += 1
            return interface.BlocksWritten(False)
        return super()._use_ledger(peer, request)


class RollingUpgrade(Cluster):
    """A cluster whose outdated peers know no upgrade seal."""

    _driver_class = FailingLedgerDriver

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.outdated: set[int] = set()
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

    def begin_outdated(self) -> None:
        """Make every correct peer outdated. Nothing may be sealed yet."""
        for peer in self.correct_peers:
            assert not peer.replica.is_upgraded
            self.outdated.add(peer.index)
            delay_activation(peer, until=lambda: False)

    def upgrade(self, index: int) -> None:
        """Restart an outdated peer with the current version."""
        self.outdated.remove(index)
        if self.peers[index].alive:
            self.leave(index)
            self.restart(index)

    def _start(self, peer: SimulatedPeer, contacts: list[int], **kwargs: Any) -> None:
        super()._start(peer, contacts, **kwargs)
        if peer.index in self.outdated:
            delay_activation(peer, until=lambda: False)
        if peer.correct:
            self._count_recoveries(peer)

    def _count_recoveries(self, peer: SimulatedPeer) -> None:
        replica, totals = peer.replica, peer.running.finality.totals_download
        install_checkpoint, obtain, lacked = replica.install_checkpoint, totals.obtain, set()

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
            has_totals = obtain(seal)
            if not has_totals and seal.id not in lacked:
                lacked.add(seal.id)
                self.tally["upgrade seals met without the positions"] += 1
            return has_totals

        replica.install_checkpoint, totals.obtain = counted_install, counted_obtain

    def _note_lost_positions(self, membership: Any) -> None:
        witnesses = [peer for peer in self.correct_peers if peer.peer_id in membership.witnesses]
        lacking = sum(not peer.replica.pruned_history.is_certified for peer in witnesses)
        self.has_lost_positions |= lacking >= membership.quorum

    def _transmit(self, peer: SimulatedPeer, send: interface.Send) -> None:
        kind = SentMessage(0, 0, 0, (), send.data).kind
        if kind == "Block" and peer.correct and len(send.data) > 64:
            self.tally["blocks served"] += 1
        super()._transmit(peer, send)


def _final_trade_counts(replica: Replica) -> list[int]:
    return [replica.market(market.symbol).final_trade_count for market in replica.genesis.markets]
