"""Checks a store's old rows against its cache, and builds their pages without creating entries.

Five columns of a row are the fields of a page, whose checksum the cache has. It also has a CRC of
the last column, the rows' own checksums. Those cover the entries' ids, and so prove that the cache
was made from this very hash chain.

A store may have many thousand logs of one entry each, so all rows are read by a single query.
"""

import sqlite3
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from itertools import chain, islice
from typing import Any, NamedTuple
from zlib import crc32

from gossipbook.log.ids import LogId
from gossipbook.log.pages import PackedPrefix
from gossipbook.replica.packed.summary import LogSummary, Summary
from gossipbook.storage.sqlite.salvage import Row
from gossipbook.storage.sqlite.schema import AuthorRow, signed_id_checksum

_IS_GAPLESS = """
SELECT min(typeof(length) = 'integer' AND length >= 0)
    AND total(length) = (SELECT count(*) FROM entries)
    AND total(length) = (
        SELECT count(*) FROM authors CROSS JOIN entries
        WHERE entries.author = number AND seq >= 0 AND seq < length)
FROM authors
"""
"""Whether each log has a row for each seq below its length, and the file has no other rows."""

_ROWS = "SELECT hlc, kind, names, payload, signature, checksum FROM entries ORDER BY author, seq"
_COLUMNS = 6


class Cached(NamedTuple):
    """The content of a cache."""

    summary: Summary
    stored: Mapping[LogId, tuple[int, int]]
    """The length and ``rows_crc`` of each log in the store, which may be ahead of the summary."""


class CachedRows(NamedTuple):
    """The rows of a store that fit a cache."""

    logs: dict[LogId, AuthorRow]
    """Each log as far as the cache covers it."""
    prefixes: dict[LogId, PackedPrefix]
    tails: dict[int, range]
    """The seqs of the other rows, by author number."""


def read_cached_rows(
    connection: sqlite3.Connection, authors: Iterable[Row], cached: Cached
) -> CachedRows | None:
    """Read the prefix of each log that a cache covers; return None if a row differs or is missing.
    ``authors`` has the rows of that table, in order. Raises the errors of a damaged file.
    """
    if connection.execute(_IS_GAPLESS).fetchall() != [(True,)]:
        return None
    found = CachedRows({}, {}, {})
    with closing(connection.execute(_ROWS)) as rows:
        for number, author, length, _, _ in authors:
            first, log_rows = 0, islice(rows, length)
            if (log := cached.summary.logs.get(author)) is not None:
                first = log.length
                row = found.logs[author] = AuthorRow(number, author, first, log.head_id)
                prefix = _read_pages(log_rows, row, log)
                if prefix is None or not _has_crc(log_rows, row, cached.stored.get(author)):
                    return None
                found.prefixes[author] = prefix
            if first < length:
                found.tails[number] = range(first, length)
                deque(log_rows, maxlen=0)
    return found if len(found.logs) == len(cached.summary.logs) else None


def _read_pages(rows: Iterator[Row], row: AuthorRow, log: LogSummary) -> PackedPrefix | None:
    """Read the rows of a log's pages, and add their checksums to the CRC of ``row``."""
    prefix, signature, checksum = PackedPrefix(), b"", None
    for page in log.pages:
        fields = [*chain.from_iterable(islice(rows, page.end - page.first))]
        checksums = fields[_COLUMNS - 1 :: _COLUMNS]
        del fields[_COLUMNS - 1 :: _COLUMNS]
        if not prefix.take_page(page, fields):
            return None
        row.rows_crc = _crc_of(checksums, row.rows_crc)
        signature, checksum = fields[-1], checksums[-1]
    prefix.head_id = log.head_id
    return prefix if checksum == signed_id_checksum(log.head_id, signature) else None


def _has_crc(later_rows: Iterator[Row], row: AuthorRow, stored: tuple[int, int] | None) -> bool:
    """Return whether a log has the CRC that the cache has ``stored``, which may cover more rows."""
    if stored is None:
        return False
    length, crc = stored
    if length <= row.length:
        return crc == row.rows_crc
    checksums = [later[-1] for later in islice(later_rows, length - row.length)]
    return crc == _crc_of(checksums, row.rows_crc)


def _crc_of(checksums: list[Any], crc: int) -> int:
    try:
        return crc32(b"".join(checksums), crc)
    except TypeError:  # damage has changed a type, so the result must differ
        return crc ^ 1
