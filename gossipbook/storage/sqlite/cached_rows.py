"""Checks a store's old rows against its cache, and builds their pages without creating entries.

The columns of a row are the fields of a page, whose checksum the cache has. The last row's own
checksum covers its id, and so proves that the cache was made from this very hash chain.
"""

import sqlite3
from itertools import chain

from gossipbook.identity import PeerId
from gossipbook.log.pages import PackedPrefix
from gossipbook.replica.packed.summary import LogSummary, Summary
from gossipbook.storage.sqlite.schema import checksum_of


def prefixes_in(
    connection: sqlite3.Connection, summary: Summary
) -> dict[PeerId, PackedPrefix] | None:
    """Return the prefix of each log that a summary covers; None if a row differs or is missing.
    Raises the errors of a damaged file.
    """
    numbers = dict(connection.execute("SELECT author, number FROM authors"))
    prefixes = {}
    for author, log in summary.logs.items():
        if author not in numbers or (prefix := _prefix(connection, numbers[author], log)) is None:
            return None
        prefixes[author] = prefix
    return prefixes


def _prefix(connection: sqlite3.Connection, number: object, log: LogSummary) -> PackedPrefix | None:
    prefix = PackedPrefix()
    for page in log.pages:
        rows = connection.execute(
            "SELECT hlc, kind, names, payload, signature FROM entries "
            "WHERE author = ? AND seq >= ? AND seq < ? ORDER BY seq",
            (number, page.first, page.end),
        )
        if not prefix.take_page(page, [*chain.from_iterable(rows)]):
            return None
    last = connection.execute(
        "SELECT signature, checksum FROM entries WHERE author = ? AND seq = ?",
        (number, log.length - 1),
    ).fetchone()
    return prefix if last and last[1] == checksum_of(log.head_id, last[0]) else None
