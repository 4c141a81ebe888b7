"""The in-memory ledger: its capacity limit and its copies. The store suite tests the rest."""

from support.store_ledgers import block
from support.virtual_time import virtual_time
from unit.storage.suite import held

from gossipbook.storage.memory_ledger import MemoryLedger

pytestmark = virtual_time


async def test_full_ledger_evicts_oldest_blocks_down_to_seven_eighths_of_capacity() -> None:
    ledger, blocks = MemoryLedger(800), [block(time_ms, 100) for time_ms in range(9)]
    await ledger.put(blocks[:0:-1])  # newest first, as backfill does
    await ledger.put(blocks[1:])  # which takes no more room
    assert await held(ledger, blocks) == blocks[1:]
    await ledger.put(blocks[:1])
    assert await held(ledger, blocks) == blocks[2:]


async def test_deleting_expired_blocks_frees_capacity() -> None:
    ledger, blocks = MemoryLedger(800), [block(time_ms, 100) for time_ms in range(12)]
    await ledger.put(blocks[:8], drop_before_ms=4)
    await ledger.put(blocks[8:])
    assert await held(ledger, blocks) == blocks[4:]


async def test_copy_is_independent_of_the_original() -> None:
    ledger, blocks = MemoryLedger(), [block(1), block(2)]
    await ledger.put(blocks[:1])
    backup = ledger.copy()
    await ledger.put(blocks[1:], drop_before_ms=2)
    assert (await held(backup, blocks), await held(ledger, blocks)) == (blocks[:1], blocks[1:])
