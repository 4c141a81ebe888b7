"""The witness mesh: detects which witnesses receive the same broadcasts.

A witness sends its entries and votes to every linked witness, so forwarding them is redundant
unless some links are missing. To detect that, each witness announces in its pings a digest of
itself and the witnesses to which it has a responsive link. Two witnesses with equal digests are
linked to each other and to the same other witnesses. If a witness is down, all digests change
alike. If two groups are connected only through one witness, their digests differ, and that witness
forwards between them as in an ordinary gossip overlay.

The digest is only an optimization. A false or colliding digest delays entries until a proposal or
anti-entropy refers to them.
"""

from collections.abc import Iterable

from gossipbook.identity import PeerId
from gossipbook.util.merkle import hash_bytes

_TAG = b"gossipbook/1 mesh"


def mesh_digest(witnesses: Iterable[PeerId]) -> int:
    """Return the 16-bit digest of a set of witnesses. It is never ``NO_MESH``."""
    return int.from_bytes(hash_bytes(_TAG, *sorted(witnesses))[:2], "big") or 1
