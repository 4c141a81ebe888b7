"""Ledger blocks in memory, for stores that have no ledger of their own."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from gossipbook.ledger.tree import LedgerBlock


MAX_BYTES = 64 << 20
"""The default capacity of an in-memory ledger: about two million trades."""


class MemoryLedger:
    """An in-memory ledger of at most ``max_bytes``. Beyond that the oldest blocks are evicted, and
    readers fetch them from other peers.
    """

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self.max_bytes = max_bytes
        self._blocks: dict[bytes, LedgerBlock] = {}
        self._size_bytes = 0

    def copy(self) -> MemoryLedger:
        """Return an independent copy of the ledger."""
        backup = MemoryLedger(self.max_bytes)
        backup.add(list(self._blocks.values()))
        return backup

    async def get(self, id: bytes) -> bytes | None:
        """Return the block with this id, or None."""
        await trio.lowlevel.checkpoint()
        block = self._blocks.get(id)
        return None if block is None else block.data

    async def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        """Add these blocks, and delete all blocks older than ``drop_before_ms``."""
        await trio.lowlevel.checkpoint()
        self.add(blocks)
        if not drop_before_ms:
            return
        for block in list(self._blocks.values()):
            if block.time_ms < drop_before_ms:
                self._remove(block.id)

    def add(self, blocks: Sequence[LedgerBlock]) -> None:
        """Add blocks synchronously, and evict the oldest if the ledger is over capacity."""
        for block in blocks:
            self._remove(block.id)
            self._blocks[block.id] = block
            self._size_bytes += len(block.data)
        if self._size_bytes > self.max_bytes:
            for block in sorted(self._blocks.values(), key=lambda block: block.time_ms):
                if self._size_bytes > self.max_bytes * 7 // 8:  # so that sorting is rare
                    self._remove(block.id)

    def _remove(self, id: bytes) -> None:
        if (block := self._blocks.pop(id, None)) is not None:
            self._size_bytes -= len(block.data)
