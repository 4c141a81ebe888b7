"""Ledger backfill: completes this peer's copy in the background, and loads blocks for readers.

A *pass* traverses every block of the ledger, newest first, from the roots in the oldest checkpoint.
It reads each block from the store, which also detects corruption, and fetches those that are
missing. A pass begins after each start, state sync and repair. It runs only while the peer is
caught up, and holds only a few references in memory, however long the ledger is.

The pass also finds the trades of this peer's orders that closed while it was offline
(``finality/replica/history/missed_orders.py``).
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from typing import NamedTuple

from gossipbook.book.commands import OrderId
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.block_exchange import PACE_US, BlockExchange
from gossipbook.finality.sync.checkpoints import Checkpoints
from gossipbook.finality.sync.local_blocks import LocalBlocks, OnBlock
from gossipbook.finality.sync.pruning import Pruning
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import BlockLoaded, LoadBlock
from gossipbook.gossip.freshness import Freshness
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import LedgerBlock, Reference, anchors_within, decode_block

BLOCKS_AT_ONCE = 4

RETRY_US = 5_000_000
LONGEST_RETRY_US = 600_000_000
"""The maximum backoff before requesting a ledger block again, after no linked peer could supply it.
A new link resets the backoff.
"""


class _Visit(NamedTuple):
    """A ledger block that the backfill still has to load. Newer blocks sort first."""

    minus_time_ms: int
    symbol: str
    reference: Reference


@dataclass(eq=False, repr=False)
class _Pass:
    queue: list[_Visit] = field(default_factory=list)  # a heap
    loading: int = 0  # the number of blocks
    seen_bytes: int = 0
    gaps: dict[_Visit, int] = field(default_factory=dict)  # with the number of trades missing
    anchored: set[Reference] = field(default_factory=set)  # the anchors that have been queued

    def add(self, symbol: str, reference: Reference) -> None:
        heappush(self.queue, _Visit(-reference.span.latest_ms, symbol, reference))


class Backfill(FinalityComponent):
    """Fetches missing ledger blocks in the background, and loads blocks for readers."""

    def __init__(
        self,
        context: Context,
        *,
        local: LocalBlocks,
        exchange: BlockExchange,
        checkpoints: Checkpoints,
        pruning: Pruning,
        freshness: Freshness,
        max_bytes: int | None,
    ) -> None:
        super().__init__(context)
        self._local = local
        self._exchange = exchange
        self._checkpoints = checkpoints
        self._pruning = pruning
        self._freshness = freshness
        self._max_bytes = max_bytes
        """The number of bytes after which the backfill stops loading older blocks, if the ledger is
        kept in bounded memory.
        """
        self._pass = _Pass()
        self._has_fetched = False  # since the pass began, or last retried its gaps
        self._retry_us = RETRY_US
        self._step_us = 0  # the earliest time of the next step
        self._outbox.add_timer("backfill", self._step)
        self._outbox.add_timer("retry gaps", self._retry_gaps)
        self.restart()

    @property
    def is_running(self) -> bool:
        """Whether the current traversal of the ledger still has blocks to load."""
        return bool(self._pass.queue or self._pass.loading)

    @property
    def is_fetching(self) -> bool:
        """Whether the traversal is getting blocks from the links, or has yet to see if it must. One
        that only checks our own copy is not, nor is one that asks for its gaps in vain.
        """
        has_begun = self._pass.seen_bytes or self._pass.gaps
        return self.is_running and (self._has_fetched or not has_begun)

    @property
    def missing_count(self) -> int:
        """The number of trades in blocks that no linked peer could send."""
        return sum(self._pass.gaps.values())

    def may_recover(self, order_ids: Sequence[OrderId]) -> bool:
        """Return whether the current traversal may still find the outcome of one of these orders,
        which closed while this peer was offline.
        """
        missed = self._replica.pruned_history.missed
        is_missed = any(gap.includes(order_id) for gap in missed for order_id in order_ids)
        return is_missed and self.is_running

    def restart(self) -> None:
        """Begin a new traversal of the ledger, from the Merkle roots in the oldest checkpoint.
        Later blocks need no backfill, because they are built from the logs.
        """
        self._pass, self._has_fetched = _Pass(), False
        extension = self._replica.checkpoints[0].extension
        if not extension:
            return  # the ledger has not begun
        for market, ledger in zip(self._replica.genesis.markets, extension.ledgers, strict=False):
            for root in ledger.roots:
                self._pass.add(market.symbol, root)

    def on_load(self, load: LoadBlock) -> None:
        """Load a ledger block for a reader, independently of the background traversal."""

        def answer(data: bytes | None) -> None:
            self._outbox.put(BlockLoaded(load.reference.id, data, load.is_local))

        if load.is_local:
            self._local.read(load.reference.id, answer)
        else:
            self._load(load.reference, answer)

    def on_link_up(self) -> None:
        if self._pass.gaps:
            self._retry_us = RETRY_US
            self._outbox.after("retry gaps", RETRY_US)

    def after_step(self) -> None:
        """Schedule loading the next block of the ledger. Runs after each protocol step."""
        if self._pass.queue and self._may_step:
            self._outbox.at("backfill", max(self._step_us, self._outbox.now_us + 1))

    @property
    def _may_step(self) -> bool:
        return (
            bool(self._pass.queue)
            and self._pass.loading < BLOCKS_AT_ONCE
            and self._freshness.is_caught_up
            and not self._local.is_backlogged
        )

    def _step(self) -> None:
        if not self._may_step:
            return
        current = self._pass
        visit = heappop(current.queue)
        if self._is_wanted(visit):
            self._step_us = self._outbox.now_us + PACE_US // 2
            current.loading += 1
            self._load(visit.reference, partial(self._visit, current, visit))
        else:
            current.gaps.pop(visit, None)
            self._drop_anchors_if_complete()

    def _is_wanted(self, visit: _Visit) -> bool:
        """Return whether the backfill should load this ledger block. It should if the block is
        within the retention limits. It also should if the block may hold trades of this peer's
        orders from while the peer was offline.
        """
        span = visit.reference.span
        has_room = self._max_bytes is None or self._pass.seen_bytes < self._max_bytes
        if has_room and span.latest_ms >= self._local.horizon_ms:
            return True
        return any(
            missed.market.symbol == visit.symbol and missed.gap.first < span.end
            for missed in self._replica.pruned_history.missed
        )

    def _load(self, reference: Reference, then: OnBlock) -> None:
        def on_fetched(data: bytes | None) -> None:
            if data is not None:
                self._has_fetched = True
                self._local.add_fetched(LedgerBlock(reference.id, reference.span.latest_ms, data))
            then(data)

        def on_read(data: bytes | None) -> None:
            if data is None:
                self._exchange.fetch(reference.id, on_fetched)
            else:
                then(data)

        self._local.read(reference.id, on_read)

    def _visit(self, current: _Pass, visit: _Visit, data: bytes | None) -> None:
        current.loading -= 1
        if data is None and not self._freshness.is_caught_up:
            heappush(current.queue, visit)  # the links that have the block may have been lost
            return
        if data is None:
            self._note_gap(current, visit)
            return
        current.gaps.pop(visit, None)
        current.seen_bytes += len(data)
        children, rows = decode_block(data)
        for child in children:
            current.add(visit.symbol, child)
        self._checkpoints.compare_trades(visit.symbol, rows)
        history = self._replica.pruned_history
        if history.missed and history.note_trades(Rows.decode(rows)):
            self._pruning.save_oldest()
        self._drop_anchors_if_complete()

    def _note_gap(self, current: _Pass, visit: _Visit) -> None:
        span = visit.reference.span
        anchors = anchors_within(
            self._replica.pruned_history.anchors.get(visit.symbol, ()), visit.reference
        )
        anchored_count = sum(anchor.span.end - anchor.span.first for anchor in anchors)
        current.gaps[visit] = span.end - span.first - anchored_count
        for anchor in anchors:
            if anchor not in current.anchored:
                current.anchored.add(anchor)
                current.add(visit.symbol, anchor)
        self._outbox.after("retry gaps", self._retry_us)

    def _drop_anchors_if_complete(self) -> None:
        history = self._replica.pruned_history
        if history.anchors and not (self.is_running or self._pass.gaps):
            history.anchors.clear()
            self._checkpoints.computed_trades.clear()
            self._pruning.save_oldest()

    def _retry_gaps(self) -> None:
        if self.is_running:
            self._outbox.after("retry gaps", self._retry_us)
            return
        self._retry_us = min(2 * self._retry_us, LONGEST_RETRY_US)
        self._has_fetched = False
        for visit in self._pass.gaps:
            heappush(self._pass.queue, visit)
