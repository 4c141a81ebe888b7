"""The market root of tapes up to version 4, which omits expiries, order types and accounts.

Such a tape ends with a book root over these. Nothing else uses this formula.
"""

from dataclasses import replace
from struct import Struct

from gossipbook.book.digest import (
    LONGEST_FLAT_QUEUE,
    MARKET_TAG,
    ORDER_TAG,
    MarketDigest,
    encode_totals,
    flat_digest,
    queue_digest,
)
from gossipbook.book.order_book import DumpedOrder
from gossipbook.book.snapshot import decode_market
from gossipbook.util.merkle import MerkleTree, hash_bytes

_pack_order = Struct(">32sQHQ").pack  # author, seq, index, remaining lots


def with_legacy_root(digest: MarketDigest, snapshot: bytes) -> MarketDigest:
    """Return a market's digest with the old root. ``snapshot`` is that market's, encoded."""
    sides = map(_side_root, decode_market(snapshot).dump)
    sums = encode_totals(digest.totals)
    root = hash_bytes(MARKET_TAG, digest.symbol.encode(), *sides, sums, digest.outcomes)
    return replace(digest, root=root)


def _side_root(orders: tuple[DumpedOrder, ...]) -> bytes:
    levels: dict[int, dict[int, bytes]] = {}  # the records by price, and then by ticket
    for key, price, _, remaining, ticket, _, _ in orders:
        levels.setdefault(price, {})[ticket] = _pack_order(*key, remaining)
    side = MerkleTree(8)
    for price, records in levels.items():
        side.set(price.to_bytes(8, "big"), _level_digest(price, records))
    return side.root()


def _level_digest(price: int, records: dict[int, bytes]) -> bytes:
    if len(records) <= LONGEST_FLAT_QUEUE:
        return flat_digest(price, [*records.values()])
    queue = MerkleTree(8)
    for ticket, record in records.items():
        queue.set(ticket.to_bytes(8, "big"), hash_bytes(ORDER_TAG, record))
    return queue_digest(price, len(records), queue.root())
