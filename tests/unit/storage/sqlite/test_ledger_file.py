"""The ledger file: corruption, a full disk, and closing."""

import os
import shutil
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from reference.authors import GENESIS
from support.repetition import repeated
from support.store_files import OWNER, PAGE_BYTES, folder_in_memory
from support.store_ledgers import block, blocks_in, flip_bit
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.ledger.tree import LedgerBlock
from gossipbook.storage.sqlite import ledger_file
from gossipbook.storage.sqlite.ledger_file import LedgerFile

BLOCKS = [block(1_000 + number, size) for number, size in enumerate([1_500, 200, 9_000] * 4)]
NEW = block(2_000, 9_000)


@pytest.fixture
def path() -> Iterator[Path]:
    """A ledger file with ``BLOCKS``."""
    with folder_in_memory() as folder:
        with closing(LedgerFile(folder / "peer.db.ledger")) as file:
            file.put(BLOCKS)
        yield file.path


def held(file: LedgerFile, blocks: list[LedgerBlock] = BLOCKS) -> list[LedgerBlock]:
    """Return the blocks that the file holds, and assert that it returns no wrong data."""
    found = {block: file.get(block.id) for block in blocks}
    assert all(data in (None, block.data) for block, data in found.items())
    return [block for block in blocks if found[block] is not None]


def file_suffixes(path: Path) -> list[str]:
    return sorted(other.name.removeprefix(path.name) for other in path.parent.iterdir())


def test_ledger_file_matches_documented_format(path: Path) -> None:
    header = path.read_bytes()[:100]
    assert (header[60:64], header[68:72]) == (bytes([0, 0, 0, 1]), b"gbl1")
    assert blocks_in(path) == BLOCKS
    assert file_suffixes(path) == [""]


def test_reading_or_deleting_blocks_does_not_create_the_file(tmp_path: Path) -> None:
    file = LedgerFile(tmp_path / "ledger")
    file.put([], drop_before_ms=5)
    assert (file.get(NEW.id), file.damage, os.listdir(tmp_path)) == (None, [], [])


def test_space_of_deleted_blocks_is_reused(path: Path) -> None:
    size_bytes = path.stat().st_size
    with closing(LedgerFile(path)) as file:
        for time_ms in range(2_000, 2_030):
            file.put([block(time_ms, 9_000)], drop_before_ms=time_ms - 1)
    assert path.stat().st_size < 2 * size_bytes
    assert blocks_in(path) == [block(2_028, 9_000), block(2_029, 9_000)]


# -------------------------------------------------------------------- corruption


def structural_offsets(content: bytes) -> list[int]:
    """Return the offsets of the bytes that are in use, and not inside the data of a block."""
    masked = bytearray(content)
    for stored in BLOCKS:
        for at in range(0, len(stored.data), 10):
            if (found := content.find(stored.data[at : at + 10])) >= 0:
                masked[found : found + 10] = bytes(10)
    return [at for at, byte in enumerate(masked) if byte or at < 100 or at % PAGE_BYTES < 12]


def check_flip(path: Path, whole: bytes, at: int, bit: int) -> bool:
    """Flip a bit in the ledger file, write a block, and read all blocks. Return whether corruption
    was reported.
    """
    path.write_bytes(whole)
    flip_bit(path, at, bit)
    with closing(LedgerFile(path)) as file:
        file.put([NEW])
        found = held(file, [*BLOCKS, NEW])
        assert len(found) >= len(BLOCKS), f"bit {bit} of byte {at} lost several blocks"
        assert file.damage or len(found) > len(BLOCKS), f"bit {bit} of byte {at} is unreported"
        assert len(file.damage) <= 1
        file.put(BLOCKS)  # as fetched again
        assert held(file) == BLOCKS
    for copy in path.parent.glob("*.damaged-*"):
        copy.unlink()
    return bool(file.damage)


@pytest.mark.long
@pytest.mark.parametrize("count", repeated([60, 600], in_ci=1))
def test_flipped_bit_loses_one_block_at_most_and_never_silently(path: Path, count: int) -> None:
    whole, random = path.read_bytes(), Random(count)
    offsets = random.sample(structural_offsets(whole), count)
    reported = [check_flip(path, whole, at, random.randrange(8)) for at in offsets]
    assert sum(reported) > count // 3


@pytest.mark.parametrize(
    ("at", "bit"),
    [(0, 0), (16, 4), (18, 1), (19, 1), (20, 3), (31, 1), (55, 2), (63, 1), (68, 0)],
    ids=["magic", "page size", "write", "read", "reserved", "pages", "vacuum", "version", "id"],
)
def test_corrupt_header_is_repaired_without_loss(path: Path, at: int, bit: int) -> None:
    flip_bit(path, at, bit)
    as_found = path.read_bytes()
    with closing(LedgerFile(path)) as file:
        file.put([NEW])
    (damage,) = file.damage
    assert damage.startswith(f"{path} is corrupt (") and damage.endswith(f"{path}.damaged-1")
    assert Path(f"{path}.damaged-1").read_bytes() == as_found
    assert blocks_in(path) == [*BLOCKS, NEW]
    assert file_suffixes(path) == ["", ".damaged-1"]


@pytest.mark.parametrize(
    ("find", "lost"),
    [
        (lambda content: content.index(b"time_ms INTEGER"), []),
        (lambda content: content.index(BLOCKS[4].id, 2 * PAGE_BYTES), []),
        (lambda content: PAGE_BYTES, []),
        (lambda content: content.index(BLOCKS[4].data), [BLOCKS[4]]),
        (lambda content: content.index(BLOCKS[5].data[-20:]), [BLOCKS[5]]),
    ],
    ids=["schema", "index", "root page", "data", "overflow page"],
)
def test_repair_keeps_every_intact_block(
    path: Path, find: Callable[[bytes], int], lost: list[LedgerBlock]
) -> None:
    flip_bit(path, find(path.read_bytes()))
    with closing(LedgerFile(path)) as file:
        assert held(file) == blocks_in(path) == [block for block in BLOCKS if block not in lost]
    assert len(file.damage) == 1


def test_truncated_file_keeps_earlier_blocks(path: Path) -> None:
    os.truncate(path, path.read_bytes().index(BLOCKS[-1].data[-20:]))
    with closing(LedgerFile(path)) as file:
        assert held(file)[:9] == BLOCKS[:9] and file.get(BLOCKS[-1].id) is None
    assert len(file.damage) == 1


def other_database(path: Path) -> None:
    path.unlink()
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("CREATE TABLE blocks (title)")


@pytest.mark.parametrize(
    "corrupt",
    [
        partial(os.truncate, length=0),
        lambda path: path.write_bytes(b"diary " * 999),
        other_database,
    ],
    ids=["empty", "text", "another database"],
)
def test_non_ledger_file_is_backed_up_and_replaced(
    path: Path, corrupt: Callable[[Path], object]
) -> None:
    corrupt(path)
    as_found = path.read_bytes()
    with closing(LedgerFile(path)) as file:
        assert held(file) == []
        file.put([NEW])
    assert len(file.damage) == 1 and Path(f"{path}.damaged-1").read_bytes() == as_found
    assert blocks_in(path) == [NEW]


def test_file_deleted_while_open_is_reported_and_recreated(path: Path) -> None:
    with closing(LedgerFile(path)) as file:
        assert held(file) == BLOCKS
        path.unlink()
        file.put([NEW])
    assert (file.damage, blocks_in(path)) == ([f"{path} is missing"], [NEW])


def test_reader_reports_corruption_and_changes_nothing(path: Path) -> None:
    flip_bit(path, 18, 1)
    as_found = path.read_bytes()
    with closing(LedgerFile(path, repairs=False)) as file:
        assert held(file) == []
    assert file.damage == [f"{path} is corrupt (its header is not that of a ledger)"]
    assert (path.read_bytes(), file_suffixes(path)) == (as_found, [""])


def test_repair_is_deferred_until_disk_has_space(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flip_bit(path, 0)
    with closing(LedgerFile(path)) as file:
        with monkeypatch.context() as full_disk:
            full_disk.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=PAGE_BYTES))
            for _ in range(2):
                with pytest.raises(gb.StoreError, match=r"its repair needs [\d,]+ free bytes"):
                    file.get(NEW.id)
        assert (len(file.damage), file_suffixes(path)) == (1, [""])
        assert held(file) == BLOCKS


def test_failing_repair_makes_one_copy_and_leaves_no_temporary_file(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: Path) -> None:
        raise OSError("I/O error")

    flip_bit(path, 0)
    with closing(LedgerFile(path)) as file:
        with monkeypatch.context() as broken_disk:
            broken_disk.setattr(ledger_file, "rename", fail)
            for _ in range(2):
                with pytest.raises(gb.StoreError, match="I/O error"):
                    file.put([NEW])
        assert file_suffixes(path) == ["", ".damaged-1"]
        assert held(file) == BLOCKS


# -------------------------------------------------------------------- closing


@real_time
async def test_close_waits_for_a_running_write_and_refuses_later_calls(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    has_begun, may_end, put = threading.Event(), threading.Event(), LedgerFile.put

    def slow_put(*arguments: object, drop_before_ms: int) -> None:
        has_begun.set()
        may_end.wait(30)
        put(*arguments)  # type: ignore[arg-type]

    async def release_when_closing() -> None:
        await trio.testing.wait_all_tasks_blocked()
        may_end.set()

    monkeypatch.setattr(LedgerFile, "put", slow_put)
    async with trio.open_nursery() as nursery:
        async with gb.SqliteStore(path.with_name("peer.db")).open(GENESIS, OWNER) as store:
            nursery.start_soon(store.ledger.put, [NEW])
            await trio.to_thread.run_sync(has_begun.wait, 30)
            nursery.start_soon(release_when_closing)
        assert blocks_in(path) == [*BLOCKS, NEW]
    with pytest.raises(gb.StoreError, match="is closed"):
        await store.ledger.get(NEW.id)
