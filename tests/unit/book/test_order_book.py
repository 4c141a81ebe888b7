"""The order book structure, and the public immutable `Book` snapshot."""

from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest

from gossipbook.book.level import RestingOrder
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import OrderBook, PriceLevel
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement
from gossipbook.genesis import Market
from gossipbook.randomness import SeededRandom

A = b"a" * 32


def filled_book():
    book = OrderBook()
    tickets = iter(range(100))
    for side, price, seqs in ((BUY, 9, (0, 1, 2)), (BUY, 7, (3,)), (SELL, 11, (4, 5))):
        level = book.halves[side].add_level(price if side == BUY else -price, price)
        for seq in seqs:
            rest(level, seq, 10, 1 + seq, next(tickets))
    return book


def rest(level, seq, quantity, remaining, ticket):
    level.append(RestingOrder((A, seq, 0), quantity, remaining, ticket, GTC, 0, level))


def best_bids(book):
    return next(iter(book.halves[BUY]))


def find(book, seq):
    [order] = [o for side in (BUY, SELL) for o in book.orders(side) if o.key[1] == seq]
    return order


def test_undoing_order_removals_in_reverse_restores_the_book():
    for seed in range(50):
        random = SeededRandom(seed)
        book = filled_book()
        before = book.dump()
        seqs = list(range(6))
        random.shuffle(seqs)
        removed = [find(book, seq) for seq in seqs]
        for order in removed:
            book.remove(order)
            book.check()
        assert book.dump() == ((), ())
        for order in reversed(removed):
            book.restore(order)
            book.check()
        assert book.dump() == before


def test_dump_and_load_round_trip():
    book, other = filled_book(), OrderBook()
    other.load(book.dump())
    other.check()
    assert other.dump() == book.dump()
    other.load(((), ()))
    assert other.dump() == ((), ())


def test_check_describes_each_invariant_violation():
    def broken(change):
        book = filled_book()
        change(book)
        with pytest.raises(AssertionError) as caught:
            book.check()
        return str(caught.value)

    assert "volume" in broken(lambda book: setattr(best_bids(book), "volume", 7))
    assert "counted" in broken(lambda book: setattr(best_bids(book), "count", 7))
    assert "tail" in broken(lambda book: setattr(best_bids(book), "tail", None))
    assert "ticket out of order" in broken(lambda book: setattr(find(book, 1), "ticket", 0))
    assert "lots" in broken(lambda book: setattr(find(book, 1), "remaining", 0))
    assert "`previous` link" in broken(lambda book: setattr(find(book, 1), "previous", None))
    assert "ranks" in broken(lambda book: book.halves[BUY].ranks.reverse())
    assert "crossed" in broken(lambda book: rest(book.halves[SELL].add_level(-8, 8), 9, 1, 1, 99))


def engine_with_orders():
    engine = MatchingEngine(Market("X", "0.01", "0.1"))
    engine.apply((A, 0, 0), Placement(0, BUY, price=100, quantity=5, order_type=GTC))
    engine.apply((A, 1, 0), Placement(0, SELL, price=200, quantity=7, order_type=GTC))
    engine.apply((A, 2, 0), Placement(0, BUY, price=100, quantity=6, order_type=GTC))
    return engine


def test_book_snapshot_uses_decimals():
    book = engine_with_orders().book()
    assert book.bids == (PriceLevel(Decimal("1.00"), Decimal("1.1"), 2),)
    assert book.best_ask == PriceLevel(Decimal("2.00"), Decimal("0.7"), 1)
    assert book.depth(1) == (book.bids, book.asks)
    assert book.depth(0) == ((), ())
    assert [(o.order_id.seq, o.side, str(o.price), str(o.quantity)) for o in book.orders] == [
        (0, "buy", "1.00", "0.5"),
        (2, "buy", "1.00", "0.6"),
        (1, "sell", "2.00", "0.7"),
    ]


def test_book_snapshot_is_unaffected_by_later_commands():
    engine = engine_with_orders()
    root = engine.digest().root
    untouched, read = engine.book(), engine.book()
    assert read.bids
    assert read is untouched  # nothing happened in between
    engine.apply((A, 3, 0), Cancellation(0, target_seq=0, target_index=0))
    engine.apply((A, 4, 0), Placement(0, BUY, price=150, quantity=1, order_type=GTC))
    assert untouched.root == root
    assert len(untouched.orders) == 3
    assert engine.book().root == engine.digest().root != root
    engine.rewind(3)
    assert engine.book().root == root
    assert engine.book().orders == untouched.orders


def test_other_thread_computes_merkle_root_without_the_engine(monkeypatch):
    book, root = engine_with_orders().book(), engine_with_orders().digest().root
    with monkeypatch.context() as patched, ThreadPoolExecutor(1) as other_thread:
        patched.setattr(MatchingEngine, "digest", None)
        assert other_thread.submit(lambda: book.root).result() == root


def test_empty_book_has_a_merkle_root():
    book = MatchingEngine(Market("X")).book()
    assert (book.bids, book.asks, book.orders) == ((), (), ())
    assert book.best_bid is None
    assert book.best_ask is None
    assert len(book.root) == 32
