"""Idempotent ``submit`` calls: commands sent under a ``client_id``, so a retry adds no orders.

The id is logged with the commands that were submitted together. Only the author's own peer checks
it, before signing. A checkpoint retains the calls that still have a resting order, and each
author's latest call.
"""

from collections.abc import Iterable, Iterator
from itertools import groupby
from struct import Struct
from typing import NamedTuple

from gossipbook.errors import EncodingError
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.ids import numbered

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
