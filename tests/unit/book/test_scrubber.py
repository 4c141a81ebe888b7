"""The scrubber reaches every resting order, whatever happens to the book meanwhile."""

from itertools import count

import pytest
from support.corruptions import DETECTED

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement
from gossipbook.genesis import Market
from gossipbook.identity import PeerId

AUTHOR = PeerId(b"a" * 32)
QUEUE = 300
"""The length of the long queue: five steps of up to 64 orders."""


class Book:
    """An engine with one long queue of bids, and one ask."""

    def __init__(self) -> None:
        self.engine = MatchingEngine(Market("X-Y", tick_size=1, lot_size=1))
        self.seqs = count()
        self.place(QUEUE)
        self.place(1, side=SELL, price=200)

    def place(self, orders: int, *, side: int = BUY, price: int = 100) -> None:
        for _ in range(orders):
            self.engine.apply(
                (AUTHOR, next(self.seqs), 0),
                Placement(0, side, price=price, quantity=5, order_type=GTC),
            )
        self.engine.digest()

    def cancel(self, seq: int) -> None:
        self.engine.apply(
            (AUTHOR, next(self.seqs), 0), Cancellation(0, target_seq=seq, target_index=0)
        )
        assert self.engine.order((AUTHOR, seq, 0)).state == "cancelled"
        self.engine.digest()

    def corrupt(self, seq: int) -> None:
        order = self.engine._states[AUTHOR, seq, 0]
        order.level.resize(order, -1)

    def step_changes_root(self) -> bool:
        before = self.engine.digest().root
        self.engine.scrub(1)
        return self.engine.digest().root != before


@pytest.mark.parametrize(
    ("seq", "step"), [(0, 0), (63, 0), (64, 1), (255, 3), (256, 4), (QUEUE - 1, 4), (QUEUE, 5)]
)
def test_each_step_rehashes_the_next_64_orders(seq: int, step: int) -> None:
    book = Book()
    for _ in range(2):  # the second pass begins at the front again
        book.corrupt(seq)
        assert [at for at in range(6) if book.step_changes_root()] == [step]


def test_scrub_ends_once_the_next_pass_has_begun() -> None:
    book = Book()
    book.engine.scrub(100)
    book.engine.digest()
    book.corrupt(64)
    assert book.step_changes_root()


def test_walk_keeps_its_place_if_the_next_order_is_cancelled() -> None:
    book = Book()
    book.engine.scrub(2)
    book.cancel(128)
    book.corrupt(129)
    assert book.step_changes_root()


def test_walk_keeps_its_place_after_a_rollback() -> None:
    book = Book()
    book.engine.scrub(2)
    book.engine.rewind(100)
    book.seqs = count(100)
    book.place(QUEUE - 100)
    book.corrupt(128)
    assert book.step_changes_root()


def test_walk_keeps_its_place_across_a_checkpoint() -> None:
    book = Book()
    book.engine.scrub(2)
    book.engine.digest()
    _, book.engine = book.engine.rotate()
    book.engine.digest()
    book.corrupt(128)
    assert book.step_changes_root()


def test_walk_moves_on_if_its_level_is_removed() -> None:
    book = Book()
    book.engine.scrub(2)
    for seq in range(QUEUE):
        book.cancel(seq)
    book.corrupt(QUEUE)
    assert book.step_changes_root()


def test_growing_queue_does_not_hold_up_the_walk() -> None:
    book = Book()
    book.corrupt(QUEUE)
    for _ in range(5):
        assert not book.step_changes_root()
        book.place(100)
    assert book.step_changes_root()


def test_walk_ends_although_a_queue_is_a_cycle() -> None:
    book = Book()
    book.place(QUEUE, side=SELL, price=150)
    DETECTED["cycle"](book.engine)
    book.engine.scrub(8)
    book.engine.digest()
    book.corrupt(0)
    assert [book.step_changes_root() for _ in range(4)] == [False, False, False, True]


def test_marked_orders_do_not_accumulate_without_a_digest() -> None:
    engine = Book().engine
    engine.scrub(600)
    assert len(engine._trees._touched_orders()) == QUEUE
