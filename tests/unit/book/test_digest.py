"""Market and book roots, checked against hashes computed directly with BLAKE3."""

from blake3 import blake3

from gossipbook.book.digest import BookHasher, book_root, encode_totals
from gossipbook.book.level import RestingOrder
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import OrderBook
from gossipbook.book.order_types import GTC, POST_ONLY
from gossipbook.book.outcomes import NO_TOTALS, Totals
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.genesis import Market
from gossipbook.util.merkle import EMPTY_ROOT

A = b"\xaa" * 32
B = b"\xbb" * 32


def tagged(tag, body):
    return blake3(bytes([len(tag)]) + tag + body).digest()


def eight(number):
    return number.to_bytes(8, "big")


def test_market_root_matches_hand_computed_hash():
    engine = MatchingEngine(Market("BTC-USD", "0.01", "0.0001"))
    engine.apply((A, 0, 0), Placement(0, BUY, price=0x11, quantity=5, order_type=GTC))
    engine.apply((B, 7, 2), Placement(0, BUY, price=0x12, quantity=6, order_type=GTC))
    engine.apply(
        (A, 1, 0), Placement(0, BUY, price=0x11, quantity=9, order_type=POST_ONLY, expires_ms=77)
    )
    engine.apply(
        (B, 8, 0), Placement(0, SELL, price=0x12, quantity=4, order_type=GTC)
    )  # trades 4 at 0x12

    level_11 = tagged(
        b"gossipbook/1 level",
        eight(0x11) + eight(2)
        + A + eight(0) + b"\0\0" + eight(5) + b"\0" + eight(0)
        + A + eight(1) + b"\0\0" + eight(9) + b"\3" + eight(77),
    )  # fmt: skip
    level_12 = tagged(
        b"gossipbook/1 level", eight(0x12) + eight(1) + B + eight(7) + b"\0\2" + eight(2) + bytes(9)
    )
    leaf_11 = tagged(b"gossipbook/1 leaf", eight(0x11) + level_11)
    leaf_12 = tagged(b"gossipbook/1 leaf", eight(0x12) + level_12)
    # The keys 00..11 and 00..12 differ at their last nibble, the sixteenth: depth 15; bits 1 and 2.
    bids = tagged(b"gossipbook/1 node", b"\x0f" + b"\x00\x06" + leaf_11 + leaf_12)
    asks = tagged(b"gossipbook/1 empty", b"")
    sums = eight(4) + eight(1) + eight(0) + (4).to_bytes(16, "big") + (4 * 0x12).to_bytes(32, "big")
    sums += bytes(16)  # nothing was cancelled
    sums += tagged(b"gossipbook/1 outcomes", bytes(4))  # four accepted
    traded = b"".join(amount.to_bytes(32, "big") for amount in (4, 4, 4 * 0x12, 4 * 0x12, 0, 0))
    accounts = tagged(b"gossipbook/1 leaf", B + tagged(b"gossipbook/1 account", traded))
    root = tagged(b"gossipbook/1 market", b"BTC-USD" + bids + asks + sums + accounts)
    assert engine.digest().bids.root() == bids
    assert engine.digest().asks.root() == asks == EMPTY_ROOT
    assert engine.digest().root == root
    assert root.hex() == "69359b0e886e2f4be86bdc7ec395de867b2cc161a3550ba5d614c9747e4a3627"
    assert book_root([engine.digest(), engine.digest()]) == tagged(
        b"gossipbook/1 book", root + root
    )


def test_totals_always_encode_in_88_bytes():
    most = Totals(2**64 - 1, 2**64 - 1, 2**64 - 1, 2**127, 2**190, 2**127)
    assert len(encode_totals(most)) == len(encode_totals(NO_TOTALS)) == 88


def test_digest_is_unaffected_by_later_commands():
    engine = MatchingEngine(Market("X"))
    engine.apply((A, 0, 0), Placement(0, BUY, price=5, quantity=5, order_type=GTC))
    earlier = engine.digest()
    root, bids_root = earlier.root, earlier.bids.root()
    engine.apply((A, 1, 0), Placement(0, BUY, price=5, quantity=5, order_type=GTC))
    assert engine.digest().root != root
    assert (earlier.root, earlier.bids.root()) == (root, bids_root)
    engine.rewind(1)
    assert engine.digest() == earlier


def test_level_hash_depends_on_queue_order():
    def root_of(keys):
        book, hasher = OrderBook(), BookHasher()
        level = book.halves[BUY].add_level(5, 5)
        for ticket, key in enumerate(keys):
            level.append(RestingOrder(key, 1, 1, ticket, GTC, 0, level))
        hasher.refresh(book, ({5}, set()), (), {})
        return hasher.snapshots()[0].root()

    for count in (2, 64, 65, 100):
        keys = [(A, seq, 0) for seq in range(count)]
        swapped = [*keys[:-2], keys[-1], keys[-2]]
        assert root_of(keys) != root_of(swapped)
