"""Gaps in the chain of checkpoint certificates: the seals that a trusted checkpoint has skipped.

Signatures do not reveal every gap: after the handovers A -> B -> A, the checkpoint seems to follow
from the genesis. So a store records each gap by a *placeholder* among its certificates, which has
the number of a skipped seal, no votes, and the gap's bounds in place of a hash::

    the gap is   the placeholder lists
    open         no witnesses
    filled       the witnesses of that seal
"""

from collections.abc import Iterable
from struct import Struct
from typing import NamedTuple

from gossipbook.identity import PeerId
from gossipbook.replica.checkpoint import CheckpointCertificate

_TAG = b"gossipbook/1 gap"
_BOUNDS = Struct(">QQ")


class Gap(NamedTuple):
    """The seals strictly between the certified checkpoints ``start`` and ``end``."""

    start: int
    end: int
    is_filled: bool = False

    @property
    def numbers(self) -> range:
        return range(self.start + 1, self.end)

    def placeholder(self, number: int, witnesses: tuple[PeerId, ...]) -> CheckpointCertificate:
        return CheckpointCertificate(number, witnesses, _TAG + _BOUNDS.pack(self.start, self.end))


def is_placeholder(row: CheckpointCertificate) -> bool:
    return not row.votes and row.contents_hash.startswith(_TAG)


def recorded_gaps(rows: Iterable[CheckpointCertificate]) -> dict[int, Gap]:
    """Return a store's gaps, by their ends. A later row replaces one with the same number."""
    current = {row.number: row for row in rows}
    gaps = {}
    for row in filter(is_placeholder, current.values()):
        start, end = _BOUNDS.unpack_from(row.contents_hash, len(_TAG))
        gaps[end] = Gap(start, end, is_filled=bool(row.witnesses))
    return gaps
