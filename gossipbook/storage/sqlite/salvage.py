"""Salvage: reads the remaining rows of a table that SQLite finds malformed.

A scan stops at the first corrupt page, so a table is scanned from both ends, and the rows between
two corrupt pages are looked up by key. Rows are unverified, and may be duplicated.
"""

import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from gossipbook.storage.sqlite.files import ignoring_damage

Row = Sequence[Any]

ROWS_PER_PAGE = 40
"""An upper bound on the rows per page in the table ``sealing``: a page has 4,096 bytes, and a row
more than 100.
"""

ROWID_END = 1 << 63
"""Row ids are signed 64-bit integers. A corrupt one may be close to this limit."""


def salvage_rows(connection: sqlite3.Connection, table: str) -> Iterator[Row]:
    """Yield the readable rows of a table that has row ids."""
    last_rowid = 0
    with ignoring_damage():
        for row in connection.execute(f"SELECT rowid, * FROM {table} ORDER BY rowid"):
            last_rowid = row[0]
            yield row[1:]
        return  # the scan has met no corrupt page
    yield from _until_damage(connection, f"SELECT * FROM {table} ORDER BY rowid DESC")
    # The pragma gives one row, or none if it fails too.
    page_count = sum(count for (count,) in _until_damage(connection, "PRAGMA page_count"))
    end_rowid = min(last_rowid + page_count * ROWS_PER_PAGE, ROWID_END)
    for rowid in range(last_rowid + 1, end_rowid):
        yield from _until_damage(connection, f"SELECT * FROM {table} WHERE rowid = ?", rowid)


def salvage_entries(connection: sqlite3.Connection, expected: Mapping[int, range]) -> Iterator[Row]:
    """Yield the readable rows of ``entries``. ``expected`` has, for each author, the sequence
    numbers to look up individually.
    """
    with ignoring_damage():
        yield from connection.execute("SELECT * FROM entries")
        return  # the scan has met no corrupt page
    yield from _until_damage(connection, "SELECT * FROM entries ORDER BY author DESC, seq DESC")
    # A row in an interior page is reached through the page to its left, or the one to its right.
    from_left = "SELECT * FROM entries WHERE author = ? AND seq = ?"
    from_right = "SELECT * FROM entries WHERE author = ? AND seq <= ? ORDER BY seq DESC LIMIT 1"
    for author_number, seqs in expected.items():
        for seq in seqs:
            rows = list(_until_damage(connection, from_left, author_number, seq))
            yield from rows or _until_damage(connection, from_right, author_number, seq)


def _until_damage(connection: sqlite3.Connection, query: str, *values: int) -> Iterator[Row]:
    with ignoring_damage():
        yield from connection.execute(query, values)
