"""Pages: the old entries of a log, packed into immutable bytes and decoded on demand.

    page | page | page | recent entries

A page has five fields for each entry, as a run has on the wire. Ids follow from the hash chain, so
an entry takes little more than its payload and signature.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import accumulate, batched, count, takewhile
from operator import add, attrgetter
from typing import Any, NamedTuple, overload
from zlib import crc32

import cbor2

from gossipbook.log.entry import (
    ENTRY_OVERHEAD_BYTES,
    NO_ENTRY,
    RUN_FIELDS,
    Entry,
    EntryId,
    Run,
    restore_run,
)
from gossipbook.log.ids import LogId, numbered

PAGE_ENTRIES = 128
PAGE_BYTES = 16_384
"""A page ends at either limit. Decoding one takes about a millisecond."""

DECODED_PAGES = 16
"""The number of pages whose entries a process keeps, so that serving a log decodes each once."""


class Page(NamedTuple):
    """The entries of one log in ``range(first, end)``. The timestamps are effective ones."""

    first: int
    end: int
    prev: EntryId
    first_hlc: int
    last_hlc: int
    body: bytes
    checksum: int

    @staticmethod
    def before(seq: int, prev: EntryId, hlc: int) -> Page:
        """Return an empty page that the entry with these fields is to begin."""
        page = Page(seq, seq, prev, hlc, 0, b"", 0)
        return page._replace(checksum=page._checksum_of(b""))

    def _checksum_of(self, body: bytes) -> int:
        return crc32(body, crc32(b"%d %d %b" % (self.first, self.first_hlc, self.prev)))

    @property
    def is_intact(self) -> bool:
        return self._checksum_of(self.body) == self.checksum

    @property
    def is_full(self) -> bool:
        return self.end - self.first >= PAGE_ENTRIES or len(self.body) >= PAGE_BYTES

    @property
    def cost(self) -> int:
        """The time to decode this page, as a number of small entries."""
        return self.end - self.first + len(self.body) // 1_024

    def extended(self, fields: Sequence[Any], *, last_hlc: int) -> Page:
        """Return this page with the entries that follow it, given their fields."""
        items = _encode_items(fields)
        return self._replace(
            end=self.end + len(fields) // RUN_FIELDS,
            last_hlc=last_hlc,
            body=self.body + items,
            checksum=crc32(items, self.checksum),
        )

    def items(self) -> list[Any]:
        """Return the five fields of each entry, in one list."""
        if not self.is_intact:  # a wrong id would look like a fork
            raise AssertionError("a log is corrupt in memory; restart the peer from its store")
        items: list[Any] = cbor2.loads(b"\x9f" + self.body + b"\xff")
        return items


def _encode_items(fields: Sequence[Any]) -> bytes:
    """Encode an array without its head, so that it can be extended."""
    return cbor2.dumps(fields)[_head_bytes(len(fields)) :]


@lru_cache(PAGE_ENTRIES)
def _head_bytes(item_count: int) -> int:
    return len(cbor2.dumps(item_count))


def _effective_hlcs(fields: Sequence[Any], *, after: int) -> list[int]:
    """Return the effective timestamps of the entries with these fields, given the previous one."""
    hlcs, latest = [], after
    for hlc in fields[::RUN_FIELDS]:
        latest = hlc if hlc > latest else latest + 1
        hlcs.append(latest)
    return hlcs


def _sizes_in(fields: Sequence[Any]) -> Iterator[int]:
    """Yield the ``size_bytes`` of the entries with these fields."""
    sizes = map(add, map(len, fields[2::RUN_FIELDS]), map(len, fields[3::RUN_FIELDS]))
    return map(ENTRY_OVERHEAD_BYTES.__add__, sizes)


def add_to_pages(pages: list[Page], entries: Sequence[Entry]) -> None:
    """Pack connected entries that follow these pages. A short last page is extended."""
    if entries:
        _add_run(pages, Run.of(entries), [entry.effective_hlc for entry in entries])


def _add_run(pages: list[Page], run: Run, hlcs: Sequence[int]) -> None:
    """Pack the first entries of a run: as many as there are effective timestamps."""
    done, bytes_until = 0, [*accumulate(_sizes_in(run.fields), initial=0)]
    while done < len(hlcs):
        if not pages or pages[-1].is_full:
            pages.append(Page.before(run.first + done, run.chain[done], hlcs[done]))
        page = pages[-1]
        end = min(len(hlcs), done + PAGE_ENTRIES - (page.end - page.first))
        end = bisect_left(bytes_until, bytes_until[done] + PAGE_BYTES - len(page.body), done, end)
        fields = run.fields[RUN_FIELDS * done : RUN_FIELDS * end]
        pages[-1] = page.extended(fields, last_hlc=hlcs[end - 1])
        done = end


class PackedPrefix:
    """The first entries of a log, which are packed as they are read from a store."""

    __slots__ = ("bytes_until", "head_id", "pages")

    def __init__(self) -> None:
        self.pages: list[Page] = []
        self.head_id = NO_ENTRY
        """The id of the last entry. Whoever calls ``take_page`` sets it."""
        self.bytes_until = array("Q", [0])
        """The total size before each entry, and after the last."""

    def take_page(self, page: Page, fields: list[Any]) -> bool:
        """Take the log's next page with these fields as its body, if they have its checksum."""
        first, end, prev, first_hlc, last_hlc, _, checksum = page
        body = _encode_items(fields)
        if page._checksum_of(body) != checksum or len(fields) != RUN_FIELDS * (end - first):
            return False
        self.pages.append(Page(first, end, prev, first_hlc, last_hlc, body, checksum))
        self._add_sizes(fields)
        return True

    def take(self, run: Run, *, from_hlc: int, below_hlc: int) -> int:
        """Take the leading entries of a run that are dated between these timestamps, unless an
        earlier entry was left out. Return their number.
        """
        if run.first != len(self.bytes_until) - 1:
            return 0
        hlcs = _effective_hlcs(run.fields, after=self.pages[-1].last_hlc if self.pages else -1)
        signed_hlcs = run.fields[: RUN_FIELDS * bisect_left(hlcs, below_hlc) : RUN_FIELDS]
        taken = len([*takewhile(from_hlc.__le__, signed_hlcs)])
        _add_run(self.pages, run, hlcs[:taken])
        self._add_sizes(run.fields[: RUN_FIELDS * taken])
        self.head_id = run.chain[taken]
        return taken

    def _add_sizes(self, fields: Sequence[Any]) -> None:
        self.bytes_until.extend(accumulate(_sizes_in(fields), initial=self.bytes_until.pop()))


class PagedEntries(Sequence[Entry]):
    """The entries of a log from seq 0 on: those in ``pages``, and then the ``recent`` ones."""

    __slots__ = ("_author", "_network_id", "packed_count", "pages", "recent")

    def __init__(
        self, author: LogId, network_id: bytes, pages: Sequence[Page], recent: list[Entry]
    ) -> None:
        self._author = author
        self._network_id = network_id
        self.pages = list(pages)
        self.packed_count = pages[-1].end if pages else 0
        self.recent = recent

    def __len__(self) -> int:
        return self.packed_count + len(self.recent)

    @overload
    def __getitem__(self, at: int) -> Entry: ...

    @overload
    def __getitem__(self, at: slice) -> list[Entry]: ...

    def __getitem__(self, at: int | slice) -> Entry | list[Entry]:
        if isinstance(at, slice):
            first, end, _ = at.indices(len(self))
            found: list[Entry] = []
            for page in self.pages_between(first, end):
                found += self._decode(page)[max(0, first - page.first) : end - page.first]
            return found + self._recent_between(first, end)
        if at < 0:
            at += self.packed_count + len(self.recent)
        if at >= self.packed_count:
            return self.recent[at - self.packed_count]
        if at < 0:
            raise IndexError("log index out of range")
        page = self.pages[self._number_of(at)]
        return self._decode(page)[at - page.first]

    def extend(self, entries: Iterable[Entry]) -> None:
        self.recent += entries

    def pack(self, end: int) -> list[Entry]:
        """Pack the recent entries below seq ``end``, and return them."""
        packed = self._recent_between(0, end)
        add_to_pages(self.pages, packed)
        del self.recent[: len(packed)]
        self.packed_count += len(packed)
        return packed

    def truncate(self, length: int) -> list[Entry]:
        """Remove the entries from seq ``length`` on. Return them, without those of later pages."""
        later: list[Entry] = []
        if length < self.packed_count:
            number = self._number_of(length)
            later, self.recent = self.recent, list(self._decode(self.pages[number]))
            self.packed_count = self.pages[number].first
            del self.pages[number:]
        removed = self.recent[length - self.packed_count :]
        del self.recent[length - self.packed_count :]
        return removed + later

    def count_below(self, hlc: int) -> int:
        """Return the number of entries with an effective timestamp below ``hlc``."""
        first, entries = self.packed_count, self.recent
        number = bisect_left(self.pages, hlc, key=attrgetter("last_hlc"))
        if number < len(self.pages):
            page = self.pages[number]
            first, entries = page.first, self._decode(page) if page.first_hlc < hlc else []
        return first + bisect_left(entries, hlc, key=attrgetter("effective_hlc"))

    def pages_between(self, first: int, end: int) -> list[Page]:
        """Return the pages that have a seq in ``range(first, end)``."""
        if first >= min(end, self.packed_count):
            return []
        return self.pages[max(0, self._number_of(first)) : self._number_of(end - 1) + 1]

    def contents(self, first: int, end: int) -> list[Entry]:
        """Like ``self[first:end]``, but faster: the packed entries lack ids and dependencies."""
        found = []
        key, first_number = numbered(self._author, 0)
        for page in self.pages_between(first, end):
            fields = page.items()
            hlcs = _effective_hlcs(fields, after=page.first_hlc - 1)
            rows = zip(count(page.first), hlcs, batched(fields, RUN_FIELDS, strict=True))
            for seq, effective_hlc, (hlc, kind, _, payload, signature) in rows:
                if first <= seq < end:
                    entry = Entry(
                        author=self._author,
                        seq=seq,
                        prev=NO_ENTRY,
                        hlc=hlc,
                        kind=kind,
                        names=(),
                        payload=payload,
                        signature=signature,
                        entry_id=NO_ENTRY,
                    )
                    entry.merge_key = effective_hlc, key, first_number + seq
                    found.append(entry)
        return found + self._recent_between(first, end)

    def _recent_between(self, first: int, end: int) -> list[Entry]:
        return self.recent[max(0, first - self.packed_count) : max(0, end - self.packed_count)]

    def _number_of(self, seq: int) -> int:
        return bisect_right(self.pages, seq, key=attrgetter("first")) - 1

    def _decode(self, page: Page) -> list[Entry]:
        return _entries_of(page, self._author, self._network_id)


@lru_cache(DECODED_PAGES)
def _entries_of(page: Page, author: LogId, network_id: bytes) -> list[Entry]:
    run = restore_run(network_id, author, page.first, page.prev, page.items())
    entries, hlcs = run.entries(), _effective_hlcs(run.fields, after=page.first_hlc - 1)
    key, first_number = numbered(author, 0)
    for entry, hlc in zip(entries, hlcs, strict=True):
        entry.merge_key = hlc, key, first_number + entry.seq
    return entries
