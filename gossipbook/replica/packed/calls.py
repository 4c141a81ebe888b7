"""The client ids in the packed part of this peer's own log, in 16 bytes each."""

from array import array
from collections.abc import Iterable, Sequence
from copy import deepcopy
from zlib import crc32

from gossipbook.errors import EncodingError
from gossipbook.log.entry import Entry

_ID_BYTES = 8


class PackedCalls:
    """Finds the packed entry that has a client id, without decoding any page."""

    def __init__(self) -> None:
        self.length = 0
        """The number of the log's entries that are indexed."""
        self.highest_id = 0
        self._ids = bytearray()
        self._seqs = array("Q")
        self._checksum = 0  # of the ids, so that a summary cannot preserve corrupt ones

    def add(self, entries: Iterable[Entry]) -> None:
        """Index the log's next entries, which must be decoded."""
        for entry in entries:
            self.length = entry.seq + 1
            for client_id in filter(None, dict.fromkeys(entry.client_ids)):
                self.highest_id = max(self.highest_id, client_id)
                self._ids += client_id.to_bytes(_ID_BYTES)
                self._seqs.append(entry.seq)
                self._checksum = crc32(self._ids[-_ID_BYTES:], self._checksum)

    def seq_of(self, client_id: int) -> int | None:
        """Return the seq of the last entry with this client id, or None."""
        if not 0 < client_id <= self.highest_id:
            return None
        wanted, end = client_id.to_bytes(_ID_BYTES), len(self._ids)
        while (at := self._ids.rfind(wanted, 0, end)) >= 0:
            if at % _ID_BYTES == 0:
                return self._seqs[at // _ID_BYTES]
            end = at + _ID_BYTES - 1  # the match spans two ids
        return None

    def copy(self) -> "PackedCalls":
        return deepcopy(self)

    def fields(self) -> tuple[int, int, bytes, bytes, int]:
        """Return the fields for a summary."""
        return self.length, self.highest_id, bytes(self._ids), bytes(self._seqs), self._checksum

    @staticmethod
    def of_fields(fields: Sequence[object]) -> "PackedCalls":
        """Return the index with these ``fields``. Raises EncodingError."""
        calls = PackedCalls()
        match fields:
            case [int(length), int(highest_id), bytes(ids), bytes(seqs), int(checksum)] if (
                len(ids) == len(seqs) and len(ids) % _ID_BYTES == 0 and crc32(ids) == checksum
            ):
                calls.length, calls.highest_id, calls._checksum = length, highest_id, checksum
                calls._ids, calls._seqs = bytearray(ids), array("Q", seqs)
                return calls
        raise EncodingError("the client ids of a summary are malformed or corrupt")
