"""What a simulated message says about entries, decoded from its frame, and its text for people.

A frame is only decoded when somebody asks. It may be an adversary's, so nothing here raises.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from gossipbook.errors import RemoteError
from gossipbook.finality.messages import decode_message
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.log.entry import decode_run
from gossipbook.log.frontier import Head
from gossipbook.sim.authors import Authors
from gossipbook.sim.control_frames import ControlFrame
from gossipbook.sim.gossiper import EntryRef

PUSH, RESPONSE, ANNOUNCEMENT = "push", "response", "announcement"
"""The roles of a ``News`` message."""
MAX_LISTED = 3
MAX_LETTERS = 40
"""The items of a list, and the letters of a text or number, that fit a line."""
ANY_NETWORK = bytes(32)
"""The network only determines the ids of entries, which their names omit."""


class Span(NamedTuple):
    """The names of consecutive entries of one author."""

    first: EntryRef
    length: int

    @property
    def successor(self) -> EntryRef:
        return EntryRef(self.first.author, self.first.seq + self.length)

    def has(self, entry: EntryRef) -> bool:
        return entry.author == self.first.author and 0 <= entry.seq - self.first.seq < self.length

    def __repr__(self) -> str:
        author, seq = self.first
        last = f"..{seq + self.length - 1}" if self.length > 1 else ""
        return f"EntryRef(author={author}, seq={seq}{last})"


class Content(NamedTuple):
    """The entries that a message carries or mentions."""

    role: str = ""
    """Whether a ``News`` message is a push, a response or only an announcement."""
    entries: tuple[EntryRef, ...] = ()
    heads: tuple[EntryRef, ...] = ()
    """The latest entry of each log that the message announces."""
    named: tuple[Span, ...] = ()
    """The entries that a fetch requests, or that occur in a gossiper's value."""


def read_content(data: bytes, authors: Authors) -> Content:
    """Return what a frame says about entries: nothing, if it is malformed."""
    if isinstance(data, ControlFrame):
        return Content(named=tuple([Span(entry, 1) for entry in _entries_in(data.value)]))
    try:
        return _decode(data, authors)
    except RemoteError:
        return Content()


def describe(data: bytes, authors: Authors) -> str:
    """Return the text that follows a message's kind. A long list or text is cut short."""
    if isinstance(data, ControlFrame):
        return "" if data.value is None else _format(data.value)
    try:
        role, entries, heads, named = _decode(data, authors)
    except RemoteError:
        return f"malformed, {len(data)} bytes"
    lists = _list(_spans(entries) or named), _list(heads)
    return f"{role} {' with heads '.join(filter(None, lists))}".strip()


def _decode(data: bytes, authors: Authors) -> Content:
    match decode_message(bytes(data), max_size=len(data)):
        case News(runs, heads, reply):
            # This bypasses the cache, which belongs to the peers.
            carried = [entry for run in runs for entry in decode_run.__wrapped__(run, ANY_NETWORK)]
            entries = tuple([authors.ref(entry.author, entry.seq) for entry in carried])
            role = RESPONSE if reply else PUSH if entries else ANNOUNCEMENT
            return Content(role, entries, _latest(heads, authors))
        case AllHeads(heads):
            return Content(heads=_latest(heads, authors))
        case GetEntries(ranges):
            spans = [Span(authors.ref(author, first), count) for author, first, count in ranges]
            return Content(named=tuple(spans))
    return Content()


def _latest(heads: Iterable[Head], authors: Authors) -> tuple[EntryRef, ...]:
    return tuple([authors.ref(head.author, head.length - 1) for head in heads if head.length])


def _entries_in(value: object) -> Iterator[EntryRef]:
    if isinstance(value, EntryRef):
        yield value
    elif isinstance(value, tuple):
        for item in value:
            yield from _entries_in(item)


def _spans(entries: Iterable[EntryRef]) -> list[Span]:
    spans: list[Span] = []
    for entry in entries:
        if spans and entry == spans[-1].successor:
            spans[-1] = Span(spans[-1].first, spans[-1].length + 1)
        else:
            spans.append(Span(entry, 1))
    return spans


def _list(items: Sequence[object]) -> str:
    more = f" and {len(items) - MAX_LISTED} more" if len(items) > MAX_LISTED else ""
    return ", ".join(map(_format, items[:MAX_LISTED])) + more


def _format(value: object) -> str:
    if isinstance(value, EntryRef | Span):
        return repr(value)
    if isinstance(value, tuple):
        return f"[{_list(value)}]"
    # A bit set may have more decimal digits than Python converts.
    text = hex(value) if isinstance(value, int) and value.bit_length() > 64 else repr(value)
    return text if len(text) <= MAX_LETTERS else f"{text[:MAX_LETTERS]}..."
