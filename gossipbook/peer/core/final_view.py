"""The witnesses' half of ``PeerView``: approvals, final results and reads of the ledger.

Trio peers, simulated peers and stored peers share it. No method waits.
"""

from collections.abc import Sequence
from dataclasses import replace
from fractions import Fraction
from typing import Any, Protocol

from gossipbook.book.commands import LimitOrder, MarketOrder, OrderId
from gossipbook.book.events import OrderStatus
from gossipbook.errors import HistoryForgotten, UsageError
from gossipbook.finality.approvals.approving import pending_listings, why_pending
from gossipbook.finality.approvals.own_approvals import OwnApprovals
from gossipbook.finality.finality import Finality
from gossipbook.finality.plans import Approvable, encode_approval, market_to_list
from gossipbook.finality.replica.own_orders import exposure_of
from gossipbook.finality.replica.replica import as_sealed
from gossipbook.genesis import Market, ms_at
from gossipbook.gossip.framework.witness_events import FinalityStalled
from gossipbook.identity import PeerId
from gossipbook.ledger.order_fills import FillSearch
from gossipbook.ledger.query import Query, Reading
from gossipbook.market_data.exact import ZERO, add
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.peer.core.receipts import OrderResult, Receipt
from gossipbook.replica.final_position import unpack_position
from gossipbook.replica.listing import Listing, ListMarket
from gossipbook.replica.market_history import MarketHistory
from gossipbook.replica.replica import Replica


class _Peer(Protocol):
    """What these reads need of the ``PeerView`` that creates them."""

    @property
    def running(self) -> GossipProtocol: ...

    @property
    def replica(self) -> Replica: ...

    def _current_replica(self, *, final: bool = False) -> Replica: ...

    def _own_approvals(self) -> OwnApprovals: ...

    def keys_of(self, key: PeerId) -> tuple[PeerId, ...]: ...


class FinalView:
    """The reads of one peer in a network with witnesses. It has no state of its own."""

    exposure_of = staticmethod(exposure_of)

    def __init__(self, peer: _Peer) -> None:
        self._peer = peer

    @property
    def finality(self) -> Finality:
        finality = self._peer.running.finality
        assert finality is not None, "this network has no witnesses"
        return finality

    def stall(self) -> FinalityStalled | None:
        consensus = self.finality.consensus
        if consensus.is_stalled or consensus.witness_monitor.lacks_quorum:
            return consensus.witness_monitor.diagnose()
        return None

    def listings(self) -> list[Listing]:
        return pending_listings(
            as_sealed(self._peer._current_replica()), self._peer._own_approvals()
        )

    def why_pending(self, listing: Listing) -> str:
        return why_pending(
            listing, as_sealed(self._peer._current_replica()), self._peer._own_approvals()
        )

    def approval(self, change: Approvable, *, force: bool) -> bytes:
        """Return ``encode_approval`` of a change, for the current books."""
        if isinstance(change, ListMarket):
            self._peer._current_replica()
        return encode_approval(self.finality, change, force=force)

    def listed_by(self, change: ListMarket, *, force: bool) -> Market:
        self._peer._current_replica()
        return market_to_list(self.finality, change, force=force)

    def read_ledger(
        self,
        market: str,
        since: int | None,
        query: Query,
        *,
        author: PeerId | None = None,
        member: PeerId | None = None,
    ) -> Reading:
        """Start a ledger query, with the arguments of ``Peer.ledger``."""
        for name, key in (("author", author), ("member", member)):
            if key is not None and (type(key) is not bytes or len(key) != 32):
                raise UsageError(f"invalid {name}={key!r:.80}: give a member's peer_id")
        if author is not None and member is not None:
            raise UsageError("give author= for one key or member= for all its keys, but not both")
        if since is not None:
            query = replace(query, position=unpack_position(since)[0])
        snapshot = as_sealed(self._peer._current_replica(final=True)).queries.ledger(market)
        if member is None:
            return Reading(snapshot, replace(query, keys=(author,) if author else ()))
        reading = Reading(snapshot, replace(query, keys=self._peer.keys_of(member)))
        reading.page.unresolved = as_sealed(self._peer.replica).unstated_keys()
        return reading

    def to_place(self, order: object) -> list[LimitOrder | MarketOrder]:
        """Return the argument of ``place`` as a list of orders. Raises UsageError for a command
        that is not a limit or market order.
        """
        orders: list[Any] = [*order] if isinstance(order, list | tuple) else [order]
        for command in orders:
            if not isinstance(command, LimitOrder | MarketOrder):
                raise UsageError(
                    f"place({command!r}): expected a limit or market order; use submit for other "
                    "commands"
                )
        return orders

    def replay_due_us(self, receipts: Sequence[Receipt]) -> int:
        """Return the earliest monotonic time at which the markets of these receipts may apply
        pending entries. The time can be in the future, because expensive rollbacks are
        rate-limited.
        """
        replica = self._peer.replica
        if not replica.has_work_before_tail:
            return 0
        symbols = dict.fromkeys([receipt.order_id.market for receipt in receipts])
        return max([replica.market_with(symbol).earliest_apply_us() for symbol in symbols])

    def final_status(self, order_id: OrderId) -> OrderStatus | None:
        """Return the status of a sealed order as of the latest seal."""
        key = order_id.author, order_id.seq, order_id.index
        status = self._sealed_market(order_id.market).final_status_of(key)
        return status or self._peer.replica.queries.closed_order(order_id)

    def results_of(self, receipts: Sequence[Receipt]) -> list[OrderResult]:
        """Return the results of final orders. Raises HistoryForgotten."""
        results, history, symbol = [], None, None
        for receipt in receipts:
            order_id = receipt.order_id
            if history is None or symbol != order_id.market:
                history = self._sealed_market(symbol := order_id.market)
            key = order_id.author, order_id.seq, order_id.index
            status = history.final_status_of(key) or self._pruned_status(order_id)
            fills = tuple(history.retained.final_fills_of(key)) if status.filled else ()
            results.append(OrderResult(status, fills, receipt))
        return results

    def _pruned_status(self, order_id: OrderId) -> OrderStatus:
        status = self._peer.replica.queries.closed_order(order_id)
        if status is None:
            raise HistoryForgotten(
                f"{order_id} was placed long ago and is no longer open; this peer has pruned its "
                "outcome"
            )
        return status

    def fill_searches(self, results: Sequence[OrderResult]) -> list[FillSearch]:
        """Return a ledger search for each market in which the results of one entry lack fills.
        Call it directly after ``results_of``, before more history is pruned.
        """
        replica = as_sealed(self._peer.replica)
        _, author, seq, _ = results[0].receipt.order_id
        if not replica.checkpoints[-1].covers(author, seq):
            return []  # history is pruned only up to a checkpoint
        missing: dict[str, dict[OrderId, Fraction]] = {}
        for result in results:
            retained = ZERO
            for fill in result.fills:
                retained = add(retained, fill.quantity)
            if retained < result.order.filled:
                order_id = result.receipt.order_id
                quantity = Fraction(result.filled) - Fraction(retained)
                missing.setdefault(order_id.market, {})[order_id] = quantity
        return [
            FillSearch(
                replica.queries.ledger(symbol),
                quantities,
                pruned_count=replica.history(
                    replica.genesis._listed_symbol(symbol)
                ).retained.pruned_count,
                signed_ms=min(ms_at(result.order.time) for result in results),
            )
            for symbol, quantities in missing.items()
        ]

    def _sealed_market(self, symbol: str) -> MarketHistory:
        """Return the history of a market or its family, with all sealed entries applied."""
        replica = self._peer.replica
        history, _ = replica.queries.locate(symbol)
        # Many callers wait for one seal. Only the first has entries to apply, unless orders expire.
        if replica.has_work_before_tail or history.live.engine.is_timed:
            return self._peer._current_replica(final=True).history(history.live.symbol)
        return history


def with_found_fills(result: OrderResult, searches: Sequence[FillSearch]) -> OrderResult:
    """Return the result with its pruned fills, as far as the searches have found them."""
    found = [fill for search in searches for fill in search.fills_of(result.receipt.order_id)]
    return replace(result, fills=(*found, *result.fills))
