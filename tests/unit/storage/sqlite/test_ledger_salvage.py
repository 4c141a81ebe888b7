"""Salvage finds every intact block in a ledger file, whatever else is corrupt."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from support.store_files import PAGE_BYTES, folder_in_memory
from support.store_ledgers import block

from gossipbook.ledger.tree import MAX_BLOCK_BYTES, LedgerBlock
from gossipbook.storage.sqlite import ledger_file
from gossipbook.storage.sqlite.files import connect
from gossipbook.storage.sqlite.ledger_file import LedgerFile
from gossipbook.storage.sqlite.ledger_salvage import salvage_blocks


def write(path: Path, blocks: list[LedgerBlock]) -> None:
    with closing(LedgerFile(path)) as file:
        file.put(blocks)


def test_salvage_finds_blocks_of_every_size_and_timestamp() -> None:
    # A row has 38 more bytes. It overflows from 4,062 bytes, and its layout changes at 4,581.
    sizes = [1, 57, 58, *range(4_015, 4_030), *range(4_535, 4_550), *range(8_105, 8_125)]
    blocks = [block(7, size) for size in (*sizes, MAX_BLOCK_BYTES)]
    blocks += [block(time_ms) for time_ms in (0, 1, *(1 << bits for bits in range(7, 63, 8)))]
    with folder_in_memory() as folder:
        write(folder / "ledger", blocks)
        assert set(salvage_blocks(folder / "ledger")) == set(blocks)


def connect_with_secure_delete(path: Path, **options) -> sqlite3.Connection:
    """Connect with ``secure_delete`` on. Some builds of SQLite otherwise leave stale copies of
    moved rows, which would mislead ``is_intact``.
    """
    connection = connect(path, **options)
    connection.execute("PRAGMA secure_delete = ON")
    return connection


@pytest.mark.long
def test_erased_page_loses_only_the_blocks_that_have_bytes_in_it(monkeypatch) -> None:
    monkeypatch.setattr(ledger_file, "connect", connect_with_secure_delete)
    blocks = [block(time_ms, size) for time_ms in range(6) for size in (900, 9_000)]
    with folder_in_memory() as folder:
        write(path := folder / "ledger", blocks)
        whole = path.read_bytes()
        for start in range(0, len(whole), PAGE_BYTES):
            path.write_bytes(
                rest := whole[:start] + bytes(PAGE_BYTES) + whole[start + PAGE_BYTES :]
            )
            found = set(salvage_blocks(path))
            assert found >= {block for block in blocks if is_intact(block, rest)}
            assert found <= set(blocks)


def is_intact(block: LedgerBlock, content: bytes) -> bool:
    """Return whether the file contains the block's data, compared in 50-byte pieces. Up to two
    pieces may be missing because they span a page boundary.
    """
    pieces = [block.data[at : at + 50] for at in range(0, len(block.data), 50)]
    return sum(piece not in content for piece in pieces) <= 2
