"""A summary of a replica: "these prefixes of the logs give these markets". A store may cache it.

It has the segments and the live commands, but no entries: for each page, only what is needed to
build it from the store's rows, and its checksum. Matching is deterministic, so a summary stays true
for ever. It is a sequence of records in the canonical encoding, each of which takes a short step::

    [PAGES, packed rows of: author, head id, end, prev, first hlc, last hlc, checksum]
    [CALLS, the fields of ``PackedCalls``]
    [SEGMENT, market, the fields of ``Segment``]
    [SNAPSHOT, market, the book after its segments]
    [ROWS, market, authors, live commands]

This is no stored format: only the release that has written a summary reads it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import batched, chain, islice
from struct import Struct
from typing import NamedTuple

from gossipbook.errors import EncodingError
from gossipbook.identity import PeerId
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import Entry, EntryId
from gossipbook.log.frontier import Head
from gossipbook.log.ids import FurtherLogId, LogId, is_log_id, key_of_log
from gossipbook.log.pages import Page, add_to_pages
from gossipbook.replica.market import MarketReplica
from gossipbook.replica.packed.calls import PackedCalls
from gossipbook.replica.packed.rows import logs_in, pack_rows, rows_of
from gossipbook.replica.packed.segment import Segment
from gossipbook.replica.packed.segments import Segments
from gossipbook.util.encoding import decode, encode

_PAGES, _CALLS, _SEGMENT, _SNAPSHOT, _ROWS = range(5)

RECORD_ITEMS = 256
"""The most pages or live entries in one record."""

_PAGE = Struct(">39p32sQ32sQQI")
"""One page. A market may have a page in each of many thousand logs, and one struct is read far more
quickly than seven items.
"""


class LogSummary(NamedTuple):
    """A prefix of a log. Its pages have no bodies."""

    head_id: EntryId
    pages: list[Page]

    @property
    def length(self) -> int:
        return self.pages[-1].end if self.pages else 0


class MarketSummary:
    """The segments of one market, the book after them, and its live commands."""

    def __init__(self) -> None:
        self.segments: list[Segment] = []
        self.snapshot = b""
        self.rows: list[tuple[bytes, list[LogId]]] = []
        """The packed live commands, in parts, each with its table of authors."""


class Summary:
    """The decoded records. A new one describes an empty replica."""

    def __init__(self) -> None:
        self.logs: dict[LogId, LogSummary] = {}
        self.markets: dict[int, MarketSummary] = defaultdict(MarketSummary)
        self.own_calls = PackedCalls()


def summarize(
    heads: Mapping[AuthorLog, Head],
    markets: Mapping[MarketReplica, Segments],
    own_calls: PackedCalls,
    owner: PeerId | None,
) -> Iterator[bytes]:
    """Return the records for markets that have applied each log up to this head. They are encoded
    one by one as they are read, and later changes do not affect them.
    """
    logs: list[Iterator[bytes]] = []
    own_recent: list[Entry] = []
    for log, head in heads.items():
        recent = log.between(log.packed_length, head.length)
        logs.append(_page_rows(head, [*log.pages], recent))
        if key_of_log(log.author) == owner:
            own_recent += recent
    parts = [_page_records(logs), _call_records(own_calls.copy(), own_recent)]
    for live, segments in markets.items():
        if segments.all or live.order:
            parts.append(_market_records(live, [*segments.all], segments.snapshot, [*live.order]))
    return (record for part in parts for record in part)


def _page_rows(head: Head, pages: list[Page], recent: Sequence[Entry]) -> Iterator[bytes]:
    add_to_pages(pages, recent)
    for _, end, prev, first_hlc, last_hlc, _, checksum in pages:
        yield _PAGE.pack(head.author, head.head_id, end, prev, first_hlc, last_hlc, checksum)


def _page_records(logs: Iterable[Iterator[bytes]]) -> Iterator[bytes]:
    for rows in batched(chain.from_iterable(logs), RECORD_ITEMS, strict=False):
        yield encode([_PAGES, b"".join(rows)])


def _call_records(calls: PackedCalls, recent: Sequence[Entry]) -> Iterator[bytes]:
    calls.add(recent)
    yield encode([_CALLS, *calls.fields()])


def _market_records(
    live: MarketReplica, segments: Sequence[Segment], snapshot: bytes, applied: Iterable[Entry]
) -> Iterator[bytes]:
    index, entries = live.index, iter(applied)
    for segment in segments:
        yield encode([_SEGMENT, index, segment.fields()])
    yield encode([_SNAPSHOT, index, snapshot])
    while rows := rows_of(islice(entries, RECORD_ITEMS), live.revision):
        authors = logs_in([key for _, key, _ in rows])
        numbers = {author: number for number, author in enumerate(authors)}
        yield encode([_ROWS, index, tuple(authors), pack_rows(rows, numbers)])


def read_summary(records: Iterable[bytes]) -> Summary:
    """Decode the records of ``summarize``. Raises EncodingError."""
    summary = Summary()
    keys: dict[bytes, LogId] = {}  # so that all segments share one object for each author
    for record in records:
        match decode(record, max_size=len(record)):
            case [int(kind), bytes(rows)] if kind == _PAGES:
                _read_pages(rows, summary.logs, keys)
            case [int(kind), *fields] if kind == _CALLS:
                summary.own_calls = PackedCalls.of_fields(fields)
            case [int(kind), int(index), list(fields)] if kind == _SEGMENT:
                segment = Segment.of_fields(fields, lambda authors: _keys_in(authors, keys))
                summary.markets[index].segments.append(segment)
            case [int(kind), int(index), bytes(snapshot)] if kind == _SNAPSHOT:
                summary.markets[index].snapshot = snapshot
            case [int(kind), int(index), list(authors), bytes(rows)] if kind == _ROWS:
                summary.markets[index].rows.append((rows, _keys_in(authors, keys)))
            case _:
                raise EncodingError("unknown record in a summary")
    return summary


def _read_pages(rows: bytes, logs: dict[LogId, LogSummary], keys: dict[bytes, LogId]) -> None:
    """Add the pages of a record to their logs. The store checks that it has logs with these ids."""
    if len(rows) % _PAGE.size:
        raise EncodingError(f"a page of a summary must have {_PAGE.size} bytes")
    for author, head_id, end, prev, first_hlc, last_hlc, checksum in _PAGE.iter_unpack(rows):
        if (log := logs.get(author)) is None:
            log = logs[author] = LogSummary(head_id, [])
            keys[author] = author
        if end <= (first := log.length):
            raise EncodingError("a page of a summary is empty")
        log.pages.append(Page(first, end, prev, first_hlc, last_hlc, b"", checksum))


def _keys_in(items: Sequence[object], known: dict[bytes, LogId]) -> list[LogId]:
    keys = []
    for item in items:
        if not (isinstance(item, bytes) and (item in known or is_log_id(item))):
            raise EncodingError("an author must be the id of a log")
        keys.append(known.setdefault(item, FurtherLogId(item)))
    return keys
