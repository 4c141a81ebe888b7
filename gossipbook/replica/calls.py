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
from gossipbook.log_ids import LogId, located, numbered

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
        self._calls: dict[tuple[PeerId, int, LogId], Call] = {}
        self.add(calls)

    def __len__(self) -> int:
        return len(self._calls)

    def __iter__(self) -> Iterator[Call]:
        return iter(self._calls.values())

    def add(self, calls: Iterable[Call]) -> None:
        """Record ``submit`` calls, replacing any with the same log and ``client_id``."""
        for call in calls:
            log, _ = located(call.author, call.seq)
            self._calls[call.author, call.client_id, log] = call

    def prune(self, *, resting: Container[Key], is_closed: Callable[[PeerId], bool]) -> None:
        """Drop the ``submit`` calls that a checkpoint does not retain, and sort the rest.

        A call is retained if one of its orders still rests, or if it has its author's highest
        ``client_id``. If several logs have used that id, a call that rests stands for the others,
        and otherwise the first. All calls of an author with a closed log are dropped.
        """
        calls = sorted(self._calls.items(), key=itemgetter(1))
        highest = {call.author: call.client_id for _, call in calls}
        closed = {author for author in highest if is_closed(author)}
        kept = [
            (key, call)
            for key, call in calls
            if call.author not in closed and _rests(call, resting)
        ]
        for _, call in kept:
            if highest.get(call.author) == call.client_id:
                del highest[call.author]
        for key, call in calls:
            if highest.get(call.author) == call.client_id and call.author not in closed:
                del highest[call.author]
                kept.append((key, call))
        self._calls = dict(sorted(kept, key=itemgetter(1)))


def _rests(call: Call, resting: Container[Key]) -> bool:
    author, _, seq, first, length = call
    if (author, seq, first) in resting:  # a shortcut, since most calls have one command
        return True
    return length > 1 and any((author, seq, first + at) in resting for at in range(1, length))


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
