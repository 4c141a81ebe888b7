"""The inheritance: what a continuation knows of each key's time without witnesses.

A checkpoint shows an order as it is now. A store that follows later needs more, since it may hold
unsent repeats of calls that it has never seen, and its program may hold the ids of repeats. It may
come at any time, so every checkpoint of the continuation has the inheritance, unchanged.

``finality/continuation/inheriting.py`` derives it.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Any, NamedTuple, TypeAlias

from gossipbook.errors import EncodingError
from gossipbook.identity import PEER_ID_SIZE_BYTES, PeerId
from gossipbook.util.encoding import Encodable, decode, encode

Position: TypeAlias = tuple[int, int]
"""The number of an entry of a key, and the index of a command in it."""


class OldEntry(NamedTuple):
    """An entry of an earlier network, in the markets and units of this one."""

    number: int
    kind: int
    payload: bytes


class Inherited(NamedTuple):
    """The inheritance of one key."""

    skipped: range = range(0)
    """The seqs that its first log omits, because further logs have used those order numbers."""
    originals: Mapping[Position, Position] = {}
    """The original of each repeat of a resting order."""
    calls: Sequence[OldEntry] = ()
    """Entries with client ids: those with a resting order, and the latest ones."""

    def encode(self) -> bytes:
        calls: list[Encodable] = [list(entry) for entry in self.calls]
        return encode([self.skipped.start, self.skipped.stop, flattened(self.originals), calls])

    @staticmethod
    def decode(data: bytes) -> Inherited:
        """Decode a row without its key. Raises EncodingError."""
        match decode(data, max_size=len(data)):
            case [int(start), int(stop), [*originals], [*calls]]:
                return Inherited(range(start, stop), paired(originals), [*map(_entry, calls)])
        raise EncodingError("invalid inheritance: expected [start, end, originals, calls]")


@dataclass(frozen=True, slots=True)
class Inheritance:
    """A row for each key that has inherited anything. A row is decoded when it is first read."""

    rows: tuple[bytes, ...] = ()
    _decoded: dict[PeerId, Inherited] = field(default_factory=dict, compare=False, repr=False)

    @staticmethod
    def of(keys: Mapping[PeerId, Inherited]) -> Inheritance:
        return Inheritance(tuple([key + keys[key].encode() for key in sorted(keys)]))

    def get(self, key: PeerId) -> Inherited:
        if key not in self._decoded:
            place = bisect_left(self.rows, key)
            if place == len(self.rows) or not self.rows[place].startswith(key):
                return _NOTHING
            self._decoded[key] = Inherited.decode(self.rows[place][PEER_ID_SIZE_BYTES:])
        return self._decoded[key]

    def decoded(self) -> dict[PeerId, Inherited]:
        """Return all rows. Raises EncodingError."""
        size = PEER_ID_SIZE_BYTES
        return {PeerId(row[:size]): Inherited.decode(row[size:]) for row in self.rows}


_NOTHING = Inherited()


def flattened(positions: Mapping[Position, Position]) -> list[Encodable]:
    """Return four integers for each pair of positions, sorted."""
    return [number for old, new in sorted(positions.items()) for number in (*old, *new)]


def paired(numbers: Sequence[Any]) -> dict[Position, Position]:
    """Return the positions that were ``flattened``. Raises EncodingError."""
    if len(numbers) % 4 or not all(type(number) is int for number in numbers):
        raise EncodingError("invalid positions of commands: expected four integers for each")
    rows = batched(numbers, 4, strict=True)
    return {(seq, index): (new_seq, new_index) for seq, index, new_seq, new_index in rows}


def _entry(fields: object) -> OldEntry:
    match fields:
        case [int(number), int(kind), bytes(payload)]:
            return OldEntry(number, kind, payload)
    raise EncodingError("invalid inheritance: expected [number, kind, payload] for each entry")
