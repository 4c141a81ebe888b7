"""Buffers the ledger blocks that a replica has created until they are persisted."""

from collections.abc import Iterable, Iterator

from gossipbook.ledger.tree import LedgerBlock


class UnwrittenBlocks:
    """Unpersisted ledger blocks by id, each with the checkpoint that created it."""

    def __init__(self) -> None:
        self._blocks: dict[bytes, tuple[int, LedgerBlock]] = {}

    def __len__(self) -> int:
        return len(self._blocks)

    def __iter__(self) -> Iterator[LedgerBlock]:
        return (block for _, block in self._blocks.values())

    def add(self, number: int, blocks: Iterable[LedgerBlock]) -> None:
        """Add the blocks of checkpoint ``number``."""
        self._blocks.update((block.id, (number, block)) for block in blocks)

    def get(self, block_id: bytes) -> LedgerBlock | None:
        """Return the buffered block with this id; None if it is already persisted, or unknown."""
        if block_id not in self._blocks:
            return None
        _, block = self._blocks[block_id]
        return block

    def until(self, number: int) -> list[LedgerBlock]:
        """Return the buffered blocks that were created at or before checkpoint ``number``."""
        return [block for made_at, block in self._blocks.values() if made_at <= number]

    def remove(self, block_id: bytes) -> None:
        """Drop a block that has been persisted."""
        self._blocks.pop(block_id, None)
