"""Removing orders from a price level's queue, and restoring them."""

from gossipbook.book.level import Level, RestingOrder
from gossipbook.book.order_types import GTC


def queue(count):
    level = Level(1, 10, -10)
    orders = [RestingOrder((b"a" * 32, seq, 0), 5, 5, seq, GTC, 0, level) for seq in range(count)]
    for order in orders:
        level.append(order)
    return level, orders


def seqs(level):
    return [order.key[1] for order in level]


def test_removed_order_is_restored_to_its_queue_position():
    for seq in range(3):
        level, orders = queue(3)
        level.remove(orders[seq])
        assert seqs(level) == [other for other in range(3) if other != seq]
        assert (level.count, level.volume) == (2, 10)
        level.restore(orders[seq])
        assert seqs(level) == [0, 1, 2]
        assert (level.head, level.tail) == (orders[0], orders[2])
        assert (level.count, level.volume) == (3, 15)
