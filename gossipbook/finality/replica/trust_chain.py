"""The chain of trust: checkpoint certificates, each signed by the witnesses of the previous one.

A trusted checkpoint leaves a gap in the chain: the seals that it has skipped.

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

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.seal import votes_needed
from gossipbook.replica.checkpoint import CheckpointCertificate

_TAG = b"gossipbook/1 gap"
_BOUNDS = Struct(">QQ")


def proven(known: Iterable[CheckpointCertificate], genesis: Genesis) -> list[CheckpointCertificate]:
    """Return the longest suffix of the checkpoint certificates ``known`` that forms a chain of
    trust.

    In such a chain, each certificate is signed by the witnesses listed in the previous one. The
    chain starts at the genesis or at a trusted checkpoint.
    """
    chain: list[CheckpointCertificate] = []
    for certificate in known:
        if chain and not follows(certificate, chain[-1], genesis):
            chain.clear()
        chain.append(certificate)
    return chain


def follows(
    certificate: CheckpointCertificate, before: CheckpointCertificate, genesis: Genesis
) -> bool:
    """Return whether a certificate continues a chain of trust that ends with ``before``."""
    if certificate.votes:
        return certificate.is_certified(genesis, before.witnesses)
    return set(certificate.witnesses) == set(before.witnesses)  # a handover keeps its votes


def claims_to_follow(
    certificate: CheckpointCertificate, before: CheckpointCertificate, genesis: Genesis
) -> bool:
    """Return what ``follows`` does if the certificate's votes are valid, without verifying them."""
    if not certificate.votes:
        return follows(certificate, before, genesis)
    signers = {vote.witness for vote in certificate.votes}
    is_quorum = len(signers) >= votes_needed(genesis, before.witnesses)
    return is_quorum and signers.issubset(before.witnesses)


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
