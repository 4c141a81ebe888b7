"""The call index: finds the segments that have a call id, if a key's client ids do not increase.

Without it, each such call would search every segment, so one member could slow all peers down.
The index is built only once a lookup needs it, and takes 12 bytes for each packed call.
"""

from collections.abc import Iterator, Sequence
from struct import Struct

from gossipbook.book.repeats import HASH_MASK
from gossipbook.replica.packed.segment import Segment

BUCKET_COUNT = 4_096
"""With ten million calls, a lookup scans 30 kB."""

_HASH = Struct(">Q")
_RECORD = Struct(">QI")  # the hash of a call id, and the number of its segment


class CallIndex:
    """The hashes of the call ids in a market's first ``segment_count`` segments."""

    def __init__(self) -> None:
        self.segment_count = 0
        self._buckets: dict[int, bytes] = {}  # records, in the order of their segments

    def candidates(self, segments: Sequence[Segment], call_id: int) -> Iterator[Segment]:
        """Yield the segments that have a call with the hash of this one, oldest first."""
        while self.segment_count < len(segments):
            self._add(segments[self.segment_count])
        wanted = _HASH.pack(call_id & HASH_MASK)
        records, at = self._buckets.get(_bucket_of(wanted), b""), -1
        while (at := records.find(wanted, at + 1)) >= 0:
            if at % _RECORD.size == 0:  # otherwise the match spans two fields
                _, number = _RECORD.unpack_from(records, at)
                yield segments[number]

    def _add(self, segment: Segment) -> None:
        buckets = self._buckets
        for call_hash in segment.call_hashes():
            record = _RECORD.pack(call_hash, self.segment_count)
            bucket = _bucket_of(record[: _HASH.size])
            buckets[bucket] = buckets.get(bucket, b"") + record
        self.segment_count += 1

    def drop_last(self, segment: Segment) -> int:
        """Remove the last segment that is indexed, and return the number of its calls."""
        hashes = segment.call_hashes()
        for bucket in map(_bucket_of, map(_HASH.pack, hashes)):
            self._buckets[bucket] = self._buckets[bucket][: -_RECORD.size]
        self.segment_count -= 1
        return len(hashes)

    def copy(self) -> CallIndex:
        other = CallIndex()
        other.segment_count, other._buckets = self.segment_count, {**self._buckets}
        return other


def _bucket_of(packed_hash: bytes) -> int:
    """Python salts the hash of bytes in each process, so no author can aim at one bucket."""
    return hash(packed_hash) % BUCKET_COUNT
