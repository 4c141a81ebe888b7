"""Checks a store's old rows against its cache, and builds their pages without creating entries.

Five columns of a row are the fields of a page, whose checksum the cache has. It also has a CRC of
the last column, the rows' own checksums. Those cover the entries' ids, and so prove that the cache
was made from this very hash chain.
"""

import sqlite3
from collections.abc import Mapping
from itertools import chain
from typing import Any, NamedTuple
from zlib import crc32

from gossipbook.log.ids import LogId
from gossipbook.log.pages import PackedPrefix
from gossipbook.replica.packed.summary import LogSummary, Summary
from gossipbook.storage.sqlite.schema import AuthorRow, checksum_of

_ROWS = "FROM entries WHERE author = ? AND seq >= ? AND seq < ? ORDER BY seq"
_COLUMNS = 6


class Cached(NamedTuple):
    """The content of a cache."""

    summary: Summary
    stored: Mapping[LogId, tuple[int, int]]
    """The length and ``rows_crc`` of each log in the store, which may be ahead of the summary."""


def prefixes_in(
    connection: sqlite3.Connection, cached: Cached
) -> list[tuple[AuthorRow, PackedPrefix]] | None:
    """Return the prefix of each log that a cache covers; None if a row differs or is missing.
    Raises the errors of a damaged file.
    """
    numbers = dict(connection.execute("SELECT author, number FROM authors"))
    prefixes = []
    for author, log in cached.summary.logs.items():
        if author not in numbers or author not in cached.stored:
            return None
        row = AuthorRow(numbers[author], author, log.length, log.head_id)
        length, rows_crc = cached.stored[author]
        if (prefix := _read_pages(connection, row, log)) is None:
            return None
        later = connection.execute(f"SELECT checksum {_ROWS}", (row.number, row.length, length))
        if _crc_of([*chain.from_iterable(later)], row.rows_crc) != rows_crc:
            return None
        prefixes.append((row, prefix))
    return prefixes


def _read_pages(
    connection: sqlite3.Connection, row: AuthorRow, log: LogSummary
) -> PackedPrefix | None:
    """Read the rows of a log's pages, and add their checksums to the CRC of ``row``."""
    prefix, signature, checksum = PackedPrefix(), b"", None
    for page in log.pages:
        query = f"SELECT hlc, kind, names, payload, signature, checksum {_ROWS}"
        fields = [
            *chain.from_iterable(connection.execute(query, (row.number, page.first, page.end)))
        ]
        checksums = fields[_COLUMNS - 1 :: _COLUMNS]
        del fields[_COLUMNS - 1 :: _COLUMNS]
        if not prefix.take_page(page, fields):
            return None
        row.rows_crc = _crc_of(checksums, row.rows_crc)
        signature, checksum = fields[-1], checksums[-1]
    return prefix if checksum == checksum_of(log.head_id, signature) else None


def _crc_of(checksums: list[Any], crc: int) -> int:
    try:
        return crc32(b"".join(checksums), crc)
    except TypeError:  # damage has changed a type, so the result must differ
        return crc ^ 1
