"""A summary of a replica: "these prefixes of the logs give these markets". A store may cache it.

It has the segments and the live commands, but no entries: for each page, only what is needed to
build it from the store's rows, and its checksum. Matching is deterministic, so a summary stays true
for ever. It is a sequence of records in the canonical encoding, each of which takes a short step::

    [PAGES, author, head id, [[end, prev, first hlc, last hlc, checksum], ...]]
    [CALLS, the fields of ``PackedCalls``]
    [SEGMENT, market, the fields of ``Segment``]
    [SNAPSHOT, market, the book after its segments]
    [ROWS, market, authors, live commands]

This is no stored format: only the release that has written a summary reads it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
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
from gossipbook.util.encoding import Encodable, decode, encode

_PAGES, _CALLS, _SEGMENT, _SNAPSHOT, _ROWS = range(5)

RECORD_ITEMS = 256
"""The most pages or live entries in one record."""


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
    parts: list[Iterator[bytes]] = []
    own_recent: list[Entry] = []
    for log, head in heads.items():
        recent = log.between(log.packed_length, head.length)
        parts.append(_log_records(log.author, [*log.pages], recent, head.head_id))
        if key_of_log(log.author) == owner:
            own_recent += recent
    parts.append(_call_records(own_calls.copy(), own_recent))
    for live, segments in markets.items():
        if segments.all or live.order:
            parts.append(_market_records(live, [*segments.all], segments.snapshot, [*live.order]))
    return (record for part in parts for record in part)


def _log_records(
    author: LogId, pages: list[Page], recent: Sequence[Entry], head_id: EntryId
) -> Iterator[bytes]:
    add_to_pages(pages, recent)
    for at in range(0, len(pages), RECORD_ITEMS):
        table: list[Encodable] = [
            [page.end, page.prev, page.first_hlc, page.last_hlc, page.checksum]
            for page in pages[at : at + RECORD_ITEMS]
        ]
        yield encode([_PAGES, author, head_id, table])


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
            case [int(kind), bytes(author), bytes(head_id), list(table)] if kind == _PAGES:
                (key,) = _keys_in([author], keys)
                log = summary.logs.setdefault(key, LogSummary(EntryId(head_id), []))
                for page in table:
                    log.pages.append(_decode_page(page, first=log.length))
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


def _decode_page(fields: object, *, first: int) -> Page:
    match fields:
        case [int(end), bytes(prev), int(first_hlc), int(last_hlc), int(checksum)] if (
            end > first and len(prev) == 32
        ):
            return Page(first, end, EntryId(prev), first_hlc, last_hlc, b"", checksum)
    raise EncodingError("a page must be [end, prev, first hlc, last hlc, checksum]")


def _keys_in(items: Sequence[object], known: dict[bytes, LogId]) -> list[LogId]:
    keys = [item for item in items if isinstance(item, bytes) and is_log_id(item)]
    if len(keys) < len(items):
        raise EncodingError("an author must be the id of a log")
    return [known.setdefault(key, FurtherLogId(key)) for key in keys]
