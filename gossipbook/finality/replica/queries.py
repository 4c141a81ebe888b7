"""Read access to a replica with sealed history, which adds the ledger to the reads of any other.

A query combines what the markets retain with the summary of pruned history (``history/pruned.py``).
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime

from gossipbook.book.accounts import AuthorTotals, add_totals
from gossipbook.book.commands import OrderId
from gossipbook.book.events import OrderStatus
from gossipbook.errors import PositionUnknown
from gossipbook.finality.replica.checkpointed_history import CheckpointedHistory
from gossipbook.finality.replica.history.ledger_state import LedgerState
from gossipbook.finality.replica.history.pruned import PrunedHistory
from gossipbook.finality.replica.revisions.market_table import MarketTable
from gossipbook.genesis import Genesis, time_at
from gossipbook.identity import PeerId
from gossipbook.ledger.query import Snapshot
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.listed_markets import Revision
from gossipbook.replica.market import MarketReplica, ReplicaSettings, Update
from gossipbook.replica.market_history import MarketHistory
from gossipbook.replica.queries import Queries
from gossipbook.replica.trade_sums import Forgotten, TotalsByAuthor


class SealedQueries(Queries):
    """The read side of a replica, valid until the replica installs another checkpoint.

    ``checkpoints`` is the replica's own list, not a copy. ``announced`` is the genesis from the
    network file, which may have market revisions that the replica has not reached yet.
    """

    _histories: Sequence[CheckpointedHistory]

    def __init__(
        self,
        *,
        histories: Sequence[CheckpointedHistory],
        checkpoints: Sequence[Checkpoint],
        table: MarketTable,
        pruned_history: PrunedHistory,
        announced: Genesis,
        settings: ReplicaSettings,
    ) -> None:
        super().__init__(histories, table, pruned_history.owner)
        self._checkpoints = checkpoints
        self._pruned_history = pruned_history
        self._announced = announced
        self._settings = settings
        self.history_start = checkpoints[0]
        """The checkpoint after which the markets retain every event."""

    # ---------------------------------------------------------------- markets

    @property
    def expected_genesis(self) -> Genesis:
        """The genesis with the newest known markets. This is the genesis from the network file if
        the file has market revisions that the replica has not reached yet. Such revisions are never
        used for signing or matching.
        """
        genesis = self._table.genesis
        known, announced = genesis.revisions, self._announced.revisions
        is_behind = len(known) < len(announced) and known == announced[: len(known)]
        return self._announced if is_behind else genesis

    def market_history(self, symbol: str) -> CheckpointedHistory:
        """Return the history of the market with this symbol. It is empty if the network file lists
        the market, but the replica has not reached the listing yet. Raises UnknownMarket.
        """
        genesis = self._table.genesis
        if genesis.lists(symbol):
            return self._histories[genesis.market_index(symbol)]
        expected = self.expected_genesis
        revision = Revision(expected.market(symbol), expected.revision_of(symbol), {})
        live = MarketReplica(revision, expected.market_index(symbol), self._settings)
        return CheckpointedHistory(live)

    # ---------------------------------------------------------------- history

    def ledger(self, symbol: str) -> Snapshot:
        """Return a market's ledger up to the latest applied seal. Raises UnknownMarket."""
        history, suffix = self.locate(symbol)
        anchors = self._pruned_history.anchors.get(history.live.symbol, ())
        state = LedgerState(self._checkpoints[-1], self._table.genesis)
        whole = state.snapshot(self.market_history(history.live.symbol), anchors)
        if (family := history.live.revision.market._family) is None or not suffix:
            return whole
        return whole._replace(
            symbol=symbol, suffix=suffix, hours_ms=family.hours_ms(suffix) or None
        )

    def history(self, symbol: str) -> Update:
        """Return one update with a market's retained history, and the per-author totals of its
        pruned trades.
        """
        (history, suffix), start = self.locate(symbol), self.history_start
        market, update = history.live, history.as_update(suffix)
        if market.index >= len(start.market_parts) or start.number == 0:
            return update
        if self._opens_after_pruned(history, suffix):
            return update
        totals = self._pruned_history.totals_at(start.number)
        assert totals is not None, "a retained checkpoint has no trade totals"
        trades = range(start.totals[market.index].trades)
        forgotten = self.pruned_trades(market.index, start.number, totals.markets, trades)
        return replace(update, forgotten=forgotten._without_sums() if suffix else forgotten)

    def _opens_after_pruned(self, history: MarketHistory, suffix: bytes) -> bool:
        """Return whether this is a slot that had not opened when the pruned history ended."""
        family, start = history.live.revision.market._family, self.history_start
        if family is None or not (hours_ms := family.hours_ms(suffix)):
            return False
        sealed_ms = start.state(self._table.genesis).time_ms
        return max(start.latest_entry_ms, sealed_ms) < hours_ms.start

    def may_have_pruned_trades(self, symbol: str, author: PeerId) -> bool:
        """Return False only if the retained history is known to have all of an author's trades.
        Those of a network that this one continues are no part of its history.
        """
        (history, suffix), start = self.locate(symbol), self.history_start
        index = history.live.index
        if start.number <= self._table.genesis.first_seal:
            return False
        if self._opens_after_pruned(history, suffix):
            return False
        if index >= len(start.totals) or not start.totals[index].trades:
            return False
        totals = self._pruned_history.totals_at(start.number)
        if totals is None or totals.since or not self._pruned_history.is_certified:
            return True
        return author in totals.markets[index]

    def pruned_trades(
        self, index: int, number: int, totals: Sequence[TotalsByAuthor], trades: range = range(0)
    ) -> Forgotten:
        """Return the summary of the pruned trades of market ``index``. ``totals`` are the totals of
        all markets, in the units of checkpoint ``number``."""
        return Forgotten(
            market=self._pruned_history.markets_at(number)[index],
            latest=time_at(self.history_start.latest_entry_ms),
            sums=totals[index],
            is_whole=self._pruned_history.is_certified,
            trades=trades,
        )

    # ---------------------------------------------------------------- orders

    def closed_order(self, order_id: OrderId) -> OrderStatus | None:
        """Return the status of one of this peer's orders that closed in pruned history. Returns
        None if the status was not retained.
        """
        if order_id.author != self._owner:
            return None
        for order in self._closed_in_pruned_history():
            if order.order_id[1:] == order_id[1:] and self.is_in(order_id.market, order.order_id):
                return order
        return None

    def _closed_in_pruned_history(self) -> tuple[OrderStatus, ...]:
        return self._pruned_history.closed(self.history_start.number)

    # ---------------------------------------------------------------- positions

    def traded(self, history: MarketHistory, author: PeerId, *, final: bool) -> AuthorTotals:
        """Return an author's trade totals in a market since ``counted_since``. Raises
        PositionUnknown."""
        self._require_totals()
        before = self._pruned_history.traded(history.live.index, author)
        return add_totals(before, history.totals_of(author, final=final))

    @property
    def counted_since(self) -> datetime:
        """The time from which trade totals are counted. Raises PositionUnknown."""
        self._require_totals()
        return time_at(self._pruned_history.since_ms)

    def _require_totals(self) -> None:
        if not self._pruned_history.is_certified:
            raise PositionUnknown(
                "positions are unknown: this peer started from a checkpoint and lacks the earlier "
                "trade totals; `wait caught-up` (Peer.wait_until_caught_up) waits for them"
            )
