"""Idempotent calls: commands submitted under a ``client_id``, so that a retry places nothing twice.

The id is logged with the commands that were submitted together. Only the author's own peer checks
it, before signing. A checkpoint retains the calls that still have a resting order, and each
author's latest call.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from struct import Struct
from typing import NamedTuple

from gossipbook.book.level import Key
from gossipbook.errors import EncodingError
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry

_CALL = Struct(">32sQQBB")


class Call(NamedTuple):
    """One idempotent call: ``length`` commands from index ``first`` in log entry ``seq``."""

    author: PeerId
    client_id: int
    seq: int
    first: int
    length: int


class SealedCalls:
    """The calls of the latest checkpoint and those sealed since, by author and ``client_id``."""

    def __init__(self, calls: Iterable[Call]) -> None:
        self._calls: dict[tuple[PeerId, int], Call] = {}
        self.add(calls)

    def __len__(self) -> int:
        return len(self._calls)

    def __iter__(self) -> Iterator[Call]:
        return iter(self._calls.values())

    def add(self, calls: Iterable[Call]) -> None:
        """Add calls. Each replaces an earlier one with the same author and ``client_id``."""
        self._calls |= {(call.author, call.client_id): call for call in calls}

    def prune(self, *, resting: Container[Key], is_closed: Callable[[PeerId], bool]) -> None:
        """Sort the calls for a checkpoint, and keep only those with a resting order and the one
        with each author's highest ``client_id``. Authors with closed logs keep none."""
        calls, self._calls = sorted(self._calls.items(), key=itemgetter(0)), {}
        latest = {call.author: call for _, call in calls}
        closed = {author for author in latest if is_closed(author)}
        for key, call in calls:
            author, _, seq, first, length = call
            if author not in closed and (
                (author, seq, first) in resting
                or any((author, seq, first + at) in resting for at in range(1, length))
                or latest[author] is call
            ):
                self._calls[key] = call


def calls_in(entry: Entry) -> Iterator[Call]:
    """Yield the calls with a ``client_id`` in a decoded entry."""
    first = 0
    for client_id, group in groupby(entry.client_ids):
        count = len(list(group))
        if client_id:
            yield Call(entry.author, client_id, entry.seq, first, count)
        first += count


def pack_calls(calls: Iterable[Call]) -> bytes:
    """Encode calls for a checkpoint, in 50 bytes each."""
    return b"".join([_CALL.pack(*call[:4], call.length - 1) for call in calls])


def unpack_calls(packed: bytes) -> tuple[Call, ...]:
    """Decode the result of ``pack_calls``. Raises EncodingError."""
    if len(packed) % _CALL.size:
        raise EncodingError(f"invalid checkpoint: expected {_CALL.size} bytes per call")
    return tuple(
        Call(PeerId(author), client_id, seq, first, more + 1)
        for author, client_id, seq, first, more in _CALL.iter_unpack(packed)
    )
