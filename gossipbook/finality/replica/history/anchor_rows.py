"""The codec of the anchor rows in a checkpoint's local metadata.

A row without a reference has a payload in the place of its symbol::

    [symbol, reference]      an anchor of that market's ledger
    [base64(payload), b""]   the roster, the closed orders' expiries, unsent orders' positions
                             or old ids, or the lost entries

A payload of an unknown kind is read as an empty roster.
"""

from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from gossipbook.ledger.tree import Reference, Roots, pack_references, unpack_references
from gossipbook.util.encoding import Encodable


class Anchors(NamedTuple):
    """Merkle roots that a market's ledger had before a state sync."""

    symbol: str
    roots: Roots


def encode_anchor_rows(
    anchors: Mapping[str, Iterable[Reference]], payloads: Iterable[bytes]
) -> list[Encodable]:
    """Return a row for each anchor of each market, and then one for each payload."""
    rows: list[Encodable] = [
        [symbol.encode(), pack_references([root])]
        for symbol, roots in anchors.items()
        for root in roots
    ]
    return rows + [[b64encode(payload), b""] for payload in payloads]


def decode_anchor_rows(rows: Iterable[Any]) -> Iterator[Anchors | bytes]:
    """Yield the anchors or the payload in each row."""
    for symbol, references in rows:
        if references:
            yield Anchors(symbol.decode(), unpack_references(references))
        else:
            yield b64decode(symbol)
