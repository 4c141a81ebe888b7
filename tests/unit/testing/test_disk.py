"""``Disk`` injects the same faults into a store's ledger as into its logs."""

from itertools import count

import pytest
import trio
from support.scenario import GENESIS
from support.trio_peers import keypair
from support.users_store import PickledStore
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.ledger.tree import LedgerBlock, block_id
from gossipbook.testing.disk import Disk

pytestmark = virtual_time

OWNER = keypair(1).peer_id
BLOCKS = [LedgerBlock(block_id(data), 5, data) for data in (b"a", b"b", b"c", b"d")]


@pytest.fixture(params=["memory", "sqlite"])
def disk(request, tmp_path):
    paths = (tmp_path / f"{number}.db" for number in count())
    is_on_disk = request.param == "sqlite"
    return Disk(lambda: gb.SqliteStore(next(paths)) if is_on_disk else gb.MemoryStore(), lambda: 1)


async def kept_blocks(disk):
    async with disk.open(GENESIS, OWNER) as opened:
        return [block for block in BLOCKS if await opened.ledger.get(block.id) == block.data]


async def test_ledger_writes_and_reads_take_time(disk):
    async with disk.open(GENESIS, OWNER) as opened:
        started_s = trio.current_time()
        await opened.ledger.put(BLOCKS)
        assert trio.current_time() - started_s == 1
        assert await opened.ledger.get(BLOCKS[0].id) == b"a"
        assert trio.current_time() - started_s == 2


async def test_full_disk_fails_ledger_writes_but_allows_reads(disk):
    async with disk.open(GENESIS, OWNER) as opened:
        await opened.ledger.put(BLOCKS[:1])
        disk.is_full = True
        with pytest.raises(gb.WriteRolledBack, match="the disk is full"):
            await opened.ledger.put(BLOCKS[1:], drop_before_ms=9)
    assert await kept_blocks(disk) == BLOCKS[:1]


@pytest.mark.parametrize(("cut_after_s", "kept"), [(0.3, []), (0.7, BLOCKS)])
async def test_ledger_write_during_a_power_cut_is_never_acknowledged(disk, cut_after_s, kept):
    async def put(ledger):
        with pytest.raises(gb.WriteRolledBack, match="the power is cut"):
            await ledger.put(BLOCKS)

    async with disk.open(GENESIS, OWNER) as opened, trio.open_nursery() as nursery:
        nursery.start_soon(put, opened.ledger)
        await trio.sleep(cut_after_s)
        disk.cut_power()
        nursery.cancel_scope.cancel()  # as the crashed peer does
    assert await kept_blocks(disk) == kept


async def test_restoring_a_backup_or_wiping_the_disk_loses_ledger_blocks(disk):
    async with disk.open(GENESIS, OWNER) as opened:
        for block in BLOCKS:
            await opened.ledger.put([block])
    await disk.restore_backup(GENESIS, OWNER)
    assert await kept_blocks(disk) == BLOCKS[:2]
    disk.wipe()
    assert await kept_blocks(disk) == []


async def test_disk_has_no_ledger_if_the_wrapped_store_has_none(tmp_path):
    async with Disk(lambda: PickledStore(tmp_path / "0"), lambda: 1).open(GENESIS, OWNER) as opened:
        assert not hasattr(opened, "ledger")
