"""The client ids in the packed part of this peer's own log, in 16 bytes each."""

from array import array
from collections.abc import Iterable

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

    def add(self, entries: Iterable[Entry]) -> None:
        """Index the log's next entries, which must be decoded."""
        for entry in entries:
            self.length = entry.seq + 1
            for client_id in filter(None, dict.fromkeys(entry.client_ids)):
                self.highest_id = max(self.highest_id, client_id)
                self._ids += client_id.to_bytes(_ID_BYTES)
                self._seqs.append(entry.seq)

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
