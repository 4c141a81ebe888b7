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
from gossipbook.storage.sqlite.schema import AuthorRow, author_row, signed_id_checksum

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


class StoredLog(NamedTuple):
    """A log as the store had it when the cache was written. It may be ahead of the summary."""

    length: int
    rows_crc: int
    checksum: bytes
    """That of its row in ``authors``."""

    @staticmethod
    def of(row: AuthorRow) -> StoredLog:
        *_, checksum = author_row(row)
        return StoredLog(row.length, row.rows_crc, checksum)


class Cached(NamedTuple):
    """The content of a cache."""

    summary: Summary
    stored: Mapping[LogId, StoredLog]


class CachedRows(NamedTuple):
    """The rows of a store that fit a cache."""

    logs: dict[LogId, AuthorRow]
    """Each log as far as the cache covers it."""
    prefixes: dict[LogId, PackedPrefix]
    tails: dict[int, range]
    """The seqs of the other rows, by author number."""
    unchecked_authors: list[Row]
    """The rows of ``authors`` that are not as the cache has them."""


def read_cached_rows(
    connection: sqlite3.Connection, authors: Iterable[Row], cached: Cached
) -> CachedRows | None:
    """Read the prefix of each log that a cache covers; return None if a row differs or is missing.
    ``authors`` has the rows of that table, in order. Raises the errors of a damaged file.
    """
    if connection.execute(_IS_GAPLESS).fetchall() != [(True,)]:
        return None
    found = CachedRows({}, {}, {}, [])
    with closing(connection.execute(_ROWS)) as rows:
        for written in authors:
            number, author, length, head, checksum = written
            first, log_rows, is_unchanged = 0, islice(rows, length), False
            if (log := cached.summary.logs.get(author)) is not None:
                first, stored = log.length, cached.stored.get(author)
                row = found.logs[author] = AuthorRow(number, author, first, log.head_id)
                prefix = _read_pages(log_rows, row, log)
                if prefix is None or stored is None or not _has_crc(log_rows, row, stored):
                    return None
                found.prefixes[author] = prefix
                is_unchanged = (length, head, checksum) == (first, log.head_id, stored.checksum)
            if not is_unchanged:
                found.unchecked_authors.append(written)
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


def _has_crc(later_rows: Iterator[Row], row: AuthorRow, stored: StoredLog) -> bool:
    """Return whether a log has the CRC of the ``stored`` one, which may cover more rows."""
    if stored.length <= row.length:
        return stored.rows_crc == row.rows_crc
    checksums = [later[-1] for later in islice(later_rows, stored.length - row.length)]
    return stored.rows_crc == _crc_of(checksums, row.rows_crc)


def _crc_of(checksums: list[Any], crc: int) -> int:
    try:
        return crc32(b"".join(checksums), crc)
    except TypeError:  # damage has changed a type, so the result must differ
        return crc ^ 1
