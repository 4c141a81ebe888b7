"""The client ids in the packed part of this peer's own logs, in 16 bytes each."""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from copy import deepcopy
from operator import attrgetter
from zlib import crc32

from gossipbook.errors import EncodingError
from gossipbook.log.entry import Entry
from gossipbook.log.ids import numbered

_ID_BYTES = 8


class PackedCalls:
    """Finds the packed entries that have a client id, without decoding any page."""

    def __init__(self) -> None:
        self.highest_id = 0
        self._ids = bytearray()
        self._numbers = array("Q")
        self._checksum = 0  # of the ids, so that a summary cannot preserve corrupt ones

    def add(self, entries: Iterable[Entry]) -> None:
        """Index a log's next entries, which must be decoded."""
        for entry in filter(attrgetter("client_ids"), entries):
            _, number = numbered(entry.author, entry.seq)
            for client_id in filter(None, dict.fromkeys(entry.client_ids)):
                self.highest_id = max(self.highest_id, client_id)
                self._ids += client_id.to_bytes(_ID_BYTES)
                self._numbers.append(number)
                self._checksum = crc32(self._ids[-_ID_BYTES:], self._checksum)

    def numbers_of(self, client_id: int) -> Iterator[int]:
        """Yield the number of each entry with this client id. Those of one log descend."""
        if not 0 < client_id <= self.highest_id:
            return
        wanted, end = client_id.to_bytes(_ID_BYTES), len(self._ids)
        while (at := self._ids.rfind(wanted, 0, end)) >= 0:
            if at % _ID_BYTES == 0:  # otherwise the match spans two ids
                yield self._numbers[at // _ID_BYTES]
            end = at + _ID_BYTES - 1

    def copy(self) -> PackedCalls:
        return deepcopy(self)

    def fields(self) -> tuple[int, bytes, bytes, int]:
        """Return the fields for a summary."""
        return self.highest_id, bytes(self._ids), bytes(self._numbers), self._checksum

    @staticmethod
    def of_fields(fields: Sequence[object]) -> PackedCalls:
        """Return the index with these ``fields``. Raises EncodingError."""
        calls = PackedCalls()
        match fields:
            case [int(highest_id), bytes(ids), bytes(seqs), int(checksum)] if (
                len(ids) == len(seqs) and len(ids) % _ID_BYTES == 0 and crc32(ids) == checksum
            ):
                calls.highest_id, calls._checksum = highest_id, checksum
                calls._ids, calls._numbers = bytearray(ids), array("Q", seqs)
                return calls
        raise EncodingError("the client ids of a summary are malformed or corrupt")
