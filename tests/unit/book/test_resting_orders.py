"""An author's resting orders, compared with a scan of the book."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.matching import random_commands
from support.repetition import example_counts

from gossipbook.book.commands import key_of
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement
from gossipbook.genesis import Market
from gossipbook.randomness import SeededRandom

START_MS = 1_000
ANN, BOB = b"a" * 32, b"b" * 32


def test_read_visits_neither_closed_orders_nor_those_of_others() -> None:
    engine, visited = MatchingEngine(Market("TEA")), []
    engine.apply((ANN, 0, 0), Placement(0, BUY, 9, 1, 0))
    engine.apply((ANN, 1, 0), Cancellation(0, 0, 0))
    engine.apply((ANN, 2, 0), Placement(0, BUY, 8, 1, 0))
    engine.apply((BOB, 0, 0), Placement(0, BUY, 7, 1, 0))
    engine.apply((BOB, 1, 0), Placement(0, SELL, 7, 2, 0))
    assert engine.resting(ANN) == []
    engine.rewind(4)

    class WatchedStates(dict):
        def get(self, key):
            visited.append(key)
            return super().get(key)

    engine._states = WatchedStates(engine._states)
    assert engine.resting(ANN) == visited == [(ANN, 2, 0)]


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=40)
@given(
    seed=st.integers(0, 2**32),
    self_trade=st.sampled_from(["allow", "cancel-resting", "cancel-incoming", "cancel-both"]),
    resting=st.booleans(),
)
def test_resting_orders_equal_a_scan_across_rollbacks_expiries_and_checkpoints(
    seed: int, self_trade: str, resting: bool
) -> None:
    random = SeededRandom(seed)
    commands = random_commands(random, 200, authors=3, resting=resting, ending_from_ms=START_MS)
    authors = sorted({author for (author, _, _), _ in commands})
    engine = MatchingEngine(Market("TEA", self_trade=self_trade))
    applied: list[int] = []  # the numbers of the commands since the checkpoint
    number = 0
    for _ in range(300):
        action = random.below(60)
        if action == 0:
            engine = engine.rotate()[1] if random.below(2) else engine.successor()
            applied.clear()
        elif action < 5 and applied:
            kept_count = max(0, len(applied) - 1 - random.below(12))
            engine.rewind(engine.first_position + kept_count)
            number = applied[kept_count]
            del applied[kept_count:]
        elif number < len(commands):
            if random.below(5):  # a replay may fill the gap, as a late entry does
                engine.apply(*commands[number], START_MS + number)
                applied.append(number)
            number += 1
        if not random.below(3):
            author = authors[random.below(len(authors))]
            in_book = [key_of(order.order_id) for order in engine.book().orders]
            assert engine.resting(author) == [key for key in in_book if key[0] == author]
