"""Backfill: completes this peer's copy of the ledger in the background, and loads blocks for
readers.

A *pass* walks from the roots in the oldest checkpoint through every block, newest first. It reads
each block from the store, which also finds corrupt ones, and fetches those that are missing. There
is one after each start, state sync and repair. It runs only while the peer has caught up, and
holds a few references in memory however long the ledger is.

The pass also finds the trades of own orders that closed while the peer was offline
(``replica/missed_orders.py``).
"""

from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush

from gossipbook.gossip.block_exchange import PACE_US, BlockExchange
from gossipbook.gossip.catching_up import CatchingUp
from gossipbook.gossip.checkpoints import Checkpoints
from gossipbook.gossip.interface import BlockLoaded, LoadBlock
from gossipbook.gossip.local_blocks import LocalBlocks, OnBlock
from gossipbook.gossip.outbox import Part
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import LedgerBlock, Reference, decode_block

BLOCKS_AT_ONCE = 4

RETRY_US = 5_000_000
LONGEST_RETRY_US = 600_000_000
"""Blocks that no link has are asked for again, at intervals that double, and after a new link."""


@dataclass(eq=False)
class _Pass:
    queue: list[tuple[int, Reference]] = field(default_factory=list)  # a heap, newest first
    loading: int = 0
    seen_bytes: int = 0
    gaps: list[Reference] = field(default_factory=list)

    def add(self, reference: Reference) -> None:
        heappush(self.queue, (-reference.span.latest_ms, reference))


@dataclass(eq=False, repr=False)
class Backfill(Part):
    """The pass in progress."""

    _local: LocalBlocks
    _exchange: BlockExchange
    _checkpoints: Checkpoints
    _catching_up: CatchingUp
    _max_bytes: int | None
    """For a ledger in bounded memory: a pass ends after so many bytes."""
    _pass: _Pass = field(default_factory=_Pass)
    _retry_us: int = RETRY_US
    _step_us: int = 0  # the earliest time of the next step

    def __post_init__(self) -> None:
        self._outbox.add_timer("backfill", self._step)
        self._outbox.add_timer("retry gaps", self._retry_gaps)
        self.restart()

    @property
    def is_running(self) -> bool:
        """Whether there are blocks that have yet to be looked for."""
        return bool(self._pass.queue or self._pass.loading)

    @property
    def missing_count(self) -> int:
        """The number of trades in blocks that no linked peer could send."""
        return sum(gap.span.end - gap.span.first for gap in self._pass.gaps)

    def restart(self) -> None:
        """Begin a new pass. Blocks after the oldest checkpoint are made from the logs."""
        self._pass, extension = _Pass(), self._replica.checkpoints[0].extension
        for ledger in extension.ledgers if extension else ():
            for root in ledger.roots:
                self._pass.add(root)

    def on_load(self, load: LoadBlock) -> None:
        """Load a block for a reader, whatever the pass is doing."""
        reference = load.reference
        self._load(reference, lambda data: self._outbox.put(BlockLoaded(reference.id, data)))

    def on_link_up(self) -> None:
        if self._pass.gaps:
            self._retry_us = RETRY_US
            self._outbox.after("retry gaps", RETRY_US)

    def look(self) -> None:
        """At the end of each step: schedule the next block."""
        if self._may_step:
            self._outbox.at("backfill", max(self._step_us, self._outbox.now_us + 1))

    @property
    def _may_step(self) -> bool:
        return (
            bool(self._pass.queue)
            and self._pass.loading < BLOCKS_AT_ONCE
            and self._catching_up.is_done
            and not self._local.is_backlogged
        )

    def _step(self) -> None:
        if not self._may_step:
            return
        current = self._pass
        _, reference = heappop(current.queue)
        is_full = self._max_bytes is not None and current.seen_bytes >= self._max_bytes
        if is_full or reference.span.latest_ms < self._local.horizon_ms:
            current.queue.clear()  # all the others are older
            return
        self._step_us = self._outbox.now_us + PACE_US // 2
        current.loading += 1
        self._load(reference, partial(self._visit, current, reference))

    def _load(self, reference: Reference, then: OnBlock) -> None:
        def on_fetched(data: bytes | None) -> None:
            if data is not None:
                self._local.keep(LedgerBlock(reference.id, reference.span.latest_ms, data))
            then(data)

        def on_read(data: bytes | None) -> None:
            if data is None:
                self._exchange.fetch(reference.id, on_fetched)
            else:
                then(data)

        self._local.read(reference.id, on_read)

    def _visit(self, current: _Pass, reference: Reference, data: bytes | None) -> None:
        current.loading -= 1
        if data is None:
            current.gaps.append(reference)
            self._outbox.after("retry gaps", self._retry_us)
            return
        current.seen_bytes += len(data)
        children, rows = decode_block(data)
        for child in children:
            current.add(child)
        past = self._replica.past
        if past.missed and past.note_trades(Rows.decode(rows)):
            self._checkpoints.save_beginning()

    def _retry_gaps(self) -> None:
        self._retry_us = min(2 * self._retry_us, LONGEST_RETRY_US)
        while self._pass.gaps:
            self._pass.add(self._pass.gaps.pop())
