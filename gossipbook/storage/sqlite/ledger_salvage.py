"""Salvage of a ledger file: finds its blocks in the raw pages, without SQLite.

One flipped bit in the header, the schema or an interior page makes SQLite refuse every row. Blocks
verify themselves, so this scan needs none of those. It looks for the start of a row in each page,
and follows the row's overflow pages (SQLite's file format, sections 1.6 and 2.1)::

    row  = header size, type of id, type of time_ms, type of data, id, time_ms, data
    page = ... the row's first bytes, number of the next page ...
    next = number of the page after it, more of the row
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, NamedTuple

from gossipbook.ledger.tree import MAX_BLOCK_BYTES, LedgerBlock, block_id

PAGE_BYTES = 4096

_ROW_HEADER = rb"[\x04-\x06]\x4c([\x01-\x06\x08\x09])([\x80-\xff]{0,2}[\x00-\x7f])"
"""A pattern for the SQLite record header of a ``blocks`` row. 0x4c is the type code of the 32-byte
id; the groups capture the type codes of ``time_ms`` and ``data``.
"""

_INTEGER_BYTES = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8, 8: 0, 9: 0}
_TYPE_OF_ONE = 9


class _Pages(NamedTuple):
    """A file, and the layout that its pages are assumed to have."""

    file: BinaryIO
    size_bytes: int
    reserved_bytes: int

    def read(self, number: int) -> bytes:
        """Return the usable part of the page with this 1-based number, or no bytes if the file has
        no such page.
        """
        if not 0 <= (number - 1) * self.size_bytes < self.file.seek(0, 2):
            return b""
        self.file.seek((number - 1) * self.size_bytes)
        return self.file.read(self.size_bytes - self.reserved_bytes)


def salvage_blocks(path: Path) -> Iterator[LedgerBlock]:
    """Yield every intact block in a ledger file, possibly with duplicates and deleted blocks.
    Raises OSError.
    """
    with open(path, "rb") as file:
        for pages in _layouts(file):
            number = 1
            while page := pages.read(number):
                for header in re.finditer(_ROW_HEADER, page):
                    if (block := _read_block(pages, header)) is not None:
                        yield block
                number += 1


def _layouts(file: BinaryIO) -> list[_Pages]:
    """Return the layout of a new ledger, and the one in the header if that differs. The header may
    be corrupt, or another program may have rewritten the file.
    """
    usual, header = _Pages(file, PAGE_BYTES, 0), file.read(21).ljust(21, b"\0")
    size_bytes = header[16] << 8 | header[17] << 16  # 1 stands for 65,536
    stated = _Pages(file, size_bytes, header[20])
    is_possible = size_bytes.bit_count() == 1 and 512 <= size_bytes <= 65_536
    return [usual, stated] if is_possible and stated != usual else [usual]


def _read_block(pages: _Pages, header: re.Match[bytes]) -> LedgerBlock | None:
    time_type, data_type = header[1][0], 0
    for byte in header[2]:
        data_type = data_type << 7 | byte & 0x7F
    data_bytes = (data_type - 12) // 2
    if not 0 <= data_bytes <= MAX_BLOCK_BYTES:
        return None
    id_at = len(header[0])
    data_at = id_at + 32 + _INTEGER_BYTES[time_type]
    row = _read_row(pages, header.string[header.start() :], data_at + data_bytes)
    stored_id = row[id_at : id_at + 32]
    time = row[id_at + 32 : data_at]
    data = row[data_at:]
    id = block_id(data)
    # The stored id itself may be corrupt.
    if id[:16] != stored_id[:16] and id[16:] != stored_id[16:]:
        return None
    # SQLite stores 0 and 1 in the column's type alone, without any bytes.
    time_ms = 1 if time_type == _TYPE_OF_ONE else int.from_bytes(time, "big", signed=True)
    return LedgerBlock(id, time_ms, data)


def _read_row(pages: _Pages, start: bytes, size_bytes: int) -> bytes:
    """Return a complete row: its first bytes, ``start``, and the content of its overflow pages. The
    row is truncated if a page is missing.
    """
    usable_bytes = pages.size_bytes - pages.reserved_bytes
    max_local_bytes, min_local_bytes = usable_bytes - 35, (usable_bytes - 12) * 32 // 255 - 23
    if size_bytes <= max_local_bytes:
        return start[:size_bytes]
    local_bytes = min_local_bytes + (size_bytes - min_local_bytes) % (usable_bytes - 4)
    if local_bytes > max_local_bytes:
        local_bytes = min_local_bytes
    row, link = start[:local_bytes], start[local_bytes : local_bytes + 4]
    while len(row) < size_bytes and len(page := pages.read(int.from_bytes(link, "big"))) > 4:
        row, link = row + page[4:], page[:4]
    return row[:size_bytes]
