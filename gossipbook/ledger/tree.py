"""The Merkle forest over one market's ledger blocks, and the roots that a checkpoint holds.

It is append-only like a Merkle mountain range, but every node holds trades, not just the leaves.
Blocks form binomial trees, like the digits of a binary counter. A new block takes the trailing
roots of rank 0, 1, 2, ... as its children, and replaces them::

    3           blocks 0 to 6 have the roots 3, 5 and 6;
    |\\          block 7 will take all three as its children
    1 2    5
    |      |
    0      4    6

So n blocks have at most log2(n) + 1 roots, and any block is at most log2(n) steps from one. The
hashes on that path are the whole proof of a block, and a store needs no index but the hash.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

from gossipbook.errors import EncodingError
from gossipbook.genesis import MAX_START_MS
from gossipbook.ledger.rows import MAX_ROWS_BYTES
from gossipbook.util.encoding import decode, encode
from gossipbook.util.merkle import hash_bytes

__all__ = ["LedgerBlock"]

MAX_RANK: Final = 63

_REFERENCE = Struct(">32sBQQQQQ")

MAX_BLOCK_BYTES: Final = MAX_ROWS_BYTES + MAX_RANK * _REFERENCE.size + 16


class Span(NamedTuple):
    """The extent of a run of consecutive trades: its ranges of trade numbers, command indices and
    times. A query uses these ranges to skip blocks.
    """

    first: int
    end: int
    """The number of the last trade, plus one."""
    end_position: int
    """The index of the command that made the last trade, plus one."""
    earliest_ms: int
    latest_ms: int


class Segment(NamedTuple):
    """Encoded trades that are not yet part of a block."""

    span: Span
    rows: bytes


class Reference(NamedTuple):
    """A pointer to a ledger block. It holds the block's hash, and the range of trades in the block
    and its descendants.
    """

    id: bytes
    rank: int
    span: Span


Roots: TypeAlias = tuple[Reference, ...]
"""The root blocks of the Merkle trees that form one market's ledger, oldest first."""


class Origin(NamedTuple):
    """The checkpoint at which a network's ledger begins."""

    time_ms: int = 0
    latest_ms: int = 0
    """An upper bound on the times of the trades before that checkpoint."""


class LedgerBlock(NamedTuple):
    """A ledger block as stored. ``id`` is the hash of ``data``. ``time_ms``, in Unix milliseconds,
    determines retention: none of the block's trades was signed or finalized later.
    """

    id: bytes
    time_ms: int
    data: bytes


def block_id(data: bytes) -> bytes:
    """Return the hash that identifies a block."""
    return hash_bytes(b"gossipbook/1 ledger block", data)


def append(
    roots: Roots, segments: Iterable[Segment], *, sealed_ms: int
) -> tuple[Roots, list[LedgerBlock]]:
    """Append one ledger block per segment, and return the new Merkle roots and the new blocks.

    ``sealed_ms`` is the time of the checkpoint. No new block is dated earlier, so that retention
    does not drop a backdated trade early.
    """
    trees = list(roots)
    blocks = []
    for span, rows in segments:
        children: list[Reference] = []
        while trees and trees[-1].rank == len(children):
            children.insert(0, trees.pop())
        spans = [*(child.span for child in children), span]
        whole = span._replace(
            first=spans[0].first,
            earliest_ms=min(part.earliest_ms for part in spans),
            latest_ms=max(sealed_ms, *(part.latest_ms for part in spans)),
        )
        data = encode([pack_references(children), rows])
        trees.append(Reference(block_id(data), len(children), whole))
        blocks.append(LedgerBlock(trees[-1].id, whole.latest_ms, data))
    return tuple(trees), blocks


def anchors_within(anchors: Sequence[Reference], missing: Reference) -> list[Reference]:
    """Return the ``anchors`` that are descendants of the block ``missing``, oldest first and
    without overlaps. An anchor is a Merkle root that the peer's ledger had before a state sync.

    A missing block makes all its descendants unreachable, even those on the peer's own disk.
    Anchors give another path to those descendants.
    """
    first, end = missing.span.first, missing.span.end
    most = end - first
    if missing in anchors:
        most -= 1  # only smaller anchors replace a missing one
    found: list[Reference] = []
    for anchor in sorted(anchors, key=lambda anchor: (anchor.span.first, -anchor.span.end)):
        span = anchor.span
        if first <= span.first and span.end <= end and span.end - span.first <= most:
            found.append(anchor)
            first = span.end
    return found


def decode_block(data: bytes) -> tuple[Roots, bytes]:
    """Return a block's children and its encoded rows. Raises EncodingError."""
    match decode(data, max_size=MAX_BLOCK_BYTES):
        case [bytes(children), bytes(rows)]:
            return unpack_references(children), rows
    raise EncodingError("invalid ledger block: expected [children, trades]")


def pack_references(references: Sequence[Reference]) -> bytes:
    """Encode block references: a ledger's Merkle roots, or the children of a block."""
    return b"".join([_REFERENCE.pack(id, rank, *span) for id, rank, span in references])


def unpack_references(packed: object) -> Roots:
    """Decode the result of ``pack_references``. Raises EncodingError."""
    if type(packed) is not bytes or len(packed) % _REFERENCE.size:
        raise EncodingError(f"invalid block references: expected {_REFERENCE.size} bytes each")
    references = tuple(
        Reference(id, rank, Span(*span)) for id, rank, *span in _REFERENCE.iter_unpack(packed)
    )
    for _, rank, span in references:
        if rank > MAX_RANK or span.first >= span.end or span.earliest_ms > span.latest_ms:
            raise EncodingError("invalid block reference: empty span, or rank too high")
        if span.latest_ms > MAX_START_MS:
            raise EncodingError("invalid block reference: time out of range")
    for older, newer in pairwise(references):
        if older.rank <= newer.rank or older.span.end != newer.span.first:
            raise EncodingError(
                "invalid block references: expected decreasing ranks and adjacent spans"
            )
    return references
