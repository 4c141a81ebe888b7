"""The ledger's Merkle roots at a checkpoint, and the appending of later trades to them."""

from collections.abc import Sequence

from gossipbook.finality.replica.checkpointed_history import CheckpointedHistory
from gossipbook.genesis import Genesis
from gossipbook.ledger.query import Snapshot
from gossipbook.ledger.tree import LedgerBlock, Origin, Reference, Segment, append
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.extension import MarketLedger
from gossipbook.replica.order_times import OrderTimes


class LedgerState:
    """The ledgers of all markets at the latest checkpoint. A checkpoint from before activation
    has no ledgers. In that case, each ledger starts empty at that checkpoint.
    """

    def __init__(self, checkpoint: Checkpoint, genesis: Genesis) -> None:
        self._checkpoint = checkpoint
        self._market_count = len(genesis.markets)
        if (extension := checkpoint.extension) is not None:
            self.origin = extension.origin
        else:
            self.origin = Origin(checkpoint.state(genesis).time_ms, checkpoint.latest_entry_ms)

    def _ledgers_in(self, indices: range) -> list[MarketLedger]:
        """Return the ledgers of these markets. That of a market that was listed later is empty."""
        part = slice(indices.start, indices.stop)
        if (extension := self._checkpoint.extension) is not None:
            ledgers = [*extension.ledgers[part]]
        else:
            totals = self._checkpoint.totals[part]
            ledgers = [MarketLedger(total.trades, total.commands) for total in totals]
        return ledgers + [MarketLedger()] * (len(indices) - len(ledgers))

    def snapshot(self, history: CheckpointedHistory, anchors: Sequence[Reference]) -> Snapshot:
        """Return one market's ledger, with its final trades since the checkpoint."""
        market = history.live
        (ledger,) = self._ledgers_in(range(market.index, market.index + 1))
        return Snapshot(market.symbol, self.origin, *ledger, history.segments(), anchors)

    def appended(
        self, segments: Sequence[Sequence[Segment]], order_times: OrderTimes, *, sealed_ms: int
    ) -> tuple[tuple[MarketLedger, ...], list[LedgerBlock]]:
        """Append each market's encoded trades to its ledger; return the new ledgers and blocks.

        A slot's reads skip the blocks that are dated before it opens. So a block's date must reach
        to the time at which its late orders were matched, which can be later than the seal's.
        """
        ledgers = self._ledgers_in(range(self._market_count))
        blocks = []
        for index, later in enumerate(segments):
            if not later:
                continue
            latest_ms = order_times.not_before_ms(index, sealed_ms)
            roots, new_blocks = append(ledgers[index].roots, later, sealed_ms=latest_ms)
            ledgers[index] = ledgers[index]._replace(roots=roots)
            blocks += new_blocks
        return tuple(ledgers), blocks
