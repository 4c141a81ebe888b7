"""An author's open orders in final history, compared with a scan of all its orders."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.matching import random_commands
from support.repetition import example_counts

from gossipbook.book.commands import SIDES, key_of
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.genesis import Market
from gossipbook.randomness import SeededRandom

START_MS = 1_000


def assert_equals_scan(engine: MatchingEngine, keys: list[Key], final_ms: int) -> None:
    """Compare the index of one author, who has these commands, with each order's final status."""
    author, _, _ = keys[0]
    indexed, lots = engine.final_orders(author, final_ms), [0, 0]
    for key in keys:
        status, side = engine.final_order(key, final_ms), None
        if status is not None and status.state == "open":
            side = SIDES.index(status.side)
            lots[side] += engine.market.quantity_to_lots(status.remaining)
        assert indexed.side_of(key) == side
    assert indexed.lots == lots


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=40)
@given(
    seed=st.integers(0, 2**32),
    self_trade=st.sampled_from(["allow", "cancel-resting", "cancel-both"]),
    resting=st.booleans(),
)
def test_final_orders_equal_a_scan_across_rollbacks_expiries_and_checkpoints(
    seed: int, self_trade: str, resting: bool
) -> None:
    random = SeededRandom(seed)
    commands = random_commands(random, 200, authors=2, resting=resting, ending_from_ms=START_MS)
    by_author: dict[bytes, list[Key]] = {}
    for key, _ in commands:
        by_author.setdefault(key[0], []).append(key)
    engine = MatchingEngine(Market("TEA", lot_size="0.1", self_trade=self_trade))
    final_count = 0
    while final_count < len(commands):
        # The tail has gaps that the next pass fills, as late entries do.
        engine.rewind(engine.final_position)
        sealed_count = random.below(12)
        for ahead, (key, command) in enumerate(commands[final_count:][:20]):
            if ahead < sealed_count or random.below(3):
                engine.apply(key, command, START_MS + final_count + ahead)
        sealed_count = min(sealed_count, len(commands) - final_count)
        engine.final_position += sealed_count
        final_count += sealed_count
        for keys in by_author.values():
            if random.below(3):
                assert_equals_scan(engine, keys, START_MS + final_count)
        if not random.below(3):
            indexed = {
                author: engine.final_orders(author, START_MS + final_count).open_keys()
                for author in by_author
            }
            engine.rewind(engine.final_position)
            unexpired = engine.book()._without_expired(START_MS + final_count)
            in_book = [key_of(order.order_id) for order in unexpired.orders]
            for author, keys in indexed.items():
                assert keys == [key for key in in_book if key[0] == author]
        if not random.below(15):
            engine.rewind(engine.final_position)
            _, engine = engine.rotate()
            engine.final_position = engine.first_position
