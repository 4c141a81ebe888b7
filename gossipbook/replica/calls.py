"""Idempotent ``submit`` calls: commands sent under a ``client_id``, so a retry adds no orders.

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
from gossipbook.log_ids import numbered

_CALL = Struct(">32sQQBB")
"""The fields of a ``Call``. Its length is stored minus one, so that 256 fits into a byte."""


class Call(NamedTuple):
    """The location of one ``submit`` call's commands: ``length`` commands from index ``first`` in
    log entry ``seq``.
    """

    author: PeerId
    client_id: int
    seq: int
    first: int
    length: int


class SealedCalls:
    """An index of the sealed ``submit`` calls, by author and ``client_id``. It holds the calls that
    the latest checkpoint retains, and all later calls. Calls without a ``client_id`` are omitted.
    """

    def __init__(self, calls: Iterable[Call]) -> None:
        self._calls: dict[tuple[PeerId, int], Call] = {}
        self.add(calls)

    def __len__(self) -> int:
        return len(self._calls)

    def __iter__(self) -> Iterator[Call]:
        return iter(self._calls.values())

    def add(self, calls: Iterable[Call]) -> None:
        """Record ``submit`` calls, replacing any with the same author and ``client_id``."""
        self._calls |= {(call.author, call.client_id): call for call in calls}

    def prune(self, *, resting: Container[Key], is_closed: Callable[[PeerId], bool]) -> None:
        """Drop the ``submit`` calls that a checkpoint does not retain, and sort the rest.

        A call is retained if one of its orders still rests, or if it has its author's highest
        ``client_id``. All calls of an author with a closed log are dropped.
        """
        calls = sorted(self._calls.items(), key=itemgetter(0))
        latest = {call.author: call for _, call in calls}
        closed = {author for author in latest if is_closed(author)}
        self._calls = {}
        for key, call in calls:
            author, _, seq, first, length = call
            if author in closed:
                continue
            if (
                (author, seq, first) in resting  # a shortcut, since most calls have one command
                or any((author, seq, first + at) in resting for at in range(1, length))
                or latest[author] is call
            ):
                self._calls[key] = call


def calls_in(entry: Entry) -> Iterator[Call]:
    """Yield each ``submit`` call that has a ``client_id``, from a decoded entry."""
    first = 0
    for client_id, group in groupby(entry.client_ids):
        count = len(list(group))
        if client_id:
            key, number = numbered(entry.author, entry.seq)
            yield Call(key, client_id, number, first, count)
        first += count


def pack_calls(calls: Iterable[Call]) -> bytes:
    """Encode the records of ``submit`` calls for a checkpoint, in 50 bytes each."""
    return b"".join(
        [
            _CALL.pack(author, client_id, seq, first, length - 1)
            for author, client_id, seq, first, length in calls
        ]
    )


def unpack_calls(packed: bytes) -> tuple[Call, ...]:
    """Decode the result of ``pack_calls``. Raises EncodingError."""
    if len(packed) % _CALL.size:
        raise EncodingError(f"invalid checkpoint: expected {_CALL.size} bytes per client id")
    return tuple(
        Call(PeerId(author), client_id, seq, first, more + 1)
        for author, client_id, seq, first, more in _CALL.iter_unpack(packed)
    )
