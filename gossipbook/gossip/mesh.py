"""The witness mesh: which witnesses hear the same broadcasts.

A witness sends its entries and votes to every linked witness, so forwarding them is wasted unless
some links are missing. To find out, each witness announces in its pings a digest of the witnesses
that it hears, itself included. Two witnesses with equal digests are linked to each other and to the
same others. If a witness is down, all digests change alike. In a bridged partition they differ, and
the bridge forwards as in an ordinary gossip overlay.

A digest only saves traffic. A false or colliding one delays entries until a proposal or
anti-entropy names them.
"""

from collections.abc import Iterable

from gossipbook.identity import PeerId
from gossipbook.merkle import hash_bytes

NO_MESH = 0
"""The digest of a peer that is not a witness, runs 0.3, or has not sent a ping yet."""

_TAG = b"gossipbook/1 mesh"


def mesh_digest(witnesses: Iterable[PeerId]) -> int:
    """Return the 16-bit digest of a set of witnesses. It is never ``NO_MESH``."""
    return int.from_bytes(hash_bytes(_TAG, *sorted(witnesses))[:2], "big") or 1
