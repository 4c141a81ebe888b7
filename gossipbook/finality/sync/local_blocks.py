"""The local copy of the ledger: reads blocks, writes new ones, and applies retention.

Locally built blocks are written once their checkpoint is certified, and history is pruned only
after that write. After a crash, every block is therefore on disk or can be rebuilt from the logs.
These writes bypass the write queue of entries and votes, and never delay it.
"""

from collections.abc import Callable
from typing import TypeAlias

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.checkpoints import Checkpoints
from gossipbook.finality.sync.pruning import Pruning
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import BlockRead, BlocksWritten, ReadBlock, WriteBlocks
from gossipbook.ledger.tree import LedgerBlock
from gossipbook.util.limits import drop_oldest

OnBlock: TypeAlias = Callable[[bytes | None], None]
"""A callback that receives a verified ledger block, or None if the block is unavailable."""

MAX_UNWRITTEN = 32
"""Backfill pauses while this many fetched blocks are waiting to be written."""


class LocalBlocks(FinalityComponent):
    """Tracks the block reads in flight, and issues one write at a time."""

    def __init__(
        self, context: Context, *, checkpoints: Checkpoints, pruning: Pruning, keep_ms: int | None
    ) -> None:
        super().__init__(context)
        self._checkpoints = checkpoints
        self._pruning = pruning
        self._keep_ms = keep_ms
        """The retention period; None keeps everything."""
        self._fetched: dict[bytes, LedgerBlock] = {}  # until they are written
        self._reading: dict[bytes, list[OnBlock]] = {}
        self._writing: WriteBlocks | None = None
        self.is_failing = False
        """Whether the latest write has failed. Nothing is pruned until one succeeds."""
        self._retry_us = 0
        self._retention_applied = 0  # at this checkpoint
        self._outbox.add_timer("write blocks", self.after_step)

    @property
    def horizon_ms(self) -> int:
        """The retention cutoff: ledger blocks dated before this time are deleted. It is computed
        from the latest seal's time, not from the local clock.
        """
        return 0 if self._keep_ms is None else max(0, self._replica.sealed.time_ms - self._keep_ms)

    @property
    def is_backlogged(self) -> bool:
        return len(self._fetched) >= MAX_UNWRITTEN

    def read(self, block_id: bytes, then: OnBlock) -> None:
        """Read a block from memory or from the store, and pass the result to ``then``."""
        block = self._fetched.get(block_id) or self._replica.unwritten.get(block_id)
        if block is not None:
            then(block.data)
            return
        if block_id not in self._reading:
            self._outbox.put(ReadBlock(block_id))
        self._reading.setdefault(block_id, []).append(then)

    def on_read(self, read: BlockRead) -> None:
        for then in self._reading.pop(read.id, ()):
            then(read.data)

    def add_fetched(self, block: LedgerBlock) -> None:
        """Queue a fetched block for writing, unless it is older than the retention period."""
        if block.time_ms >= self.horizon_ms:
            self._fetched[block.id] = block
            drop_oldest(self._fetched, 2 * MAX_UNWRITTEN)  # readers keep fetching while writes fail

    def after_step(self) -> None:
        """Start the next write, if there is one. Runs after each step."""
        if self._writing is not None or self._outbox.now_us < self._retry_us:
            return
        has_retention = self._keep_ms is not None
        if not (self._fetched or self._replica.unwritten or has_retention):
            return
        certified = self._checkpoints.number
        blocks = (*self._replica.unwritten.until(certified), *self._fetched.values())
        if blocks or (has_retention and certified != self._retention_applied):
            self._retention_applied = certified
            self._writing = WriteBlocks(blocks, self.horizon_ms)
            self._outbox.put(self._writing)

    def on_written(self, written: BlocksWritten) -> None:
        write, self._writing = self._writing, None
        assert write is not None, "no blocks were being written"
        self.is_failing = not written.is_durable
        if self.is_failing:
            self._retry_us = self._outbox.now_us + self._config.persist_retry_us
            self._outbox.at("write blocks", self._retry_us)
            return
        for block in write.blocks:
            self._fetched.pop(block.id, None)
            self._replica.unwritten.remove(block.id)
        self._pruning.prune()
