"""Per-author orders, fills and totals, compared with the reference model."""

from collections.abc import Iterable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.matching import NaiveMarket, random_commands

from gossipbook.book.accounts import AuthorTotals
from gossipbook.book.events import Event, Fill, Trade
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.genesis import Market
from gossipbook.randomness import SeededRandom

A, B = b"a" * 32, b"b" * 32
TEA = Market("TEA", tick_size="0.5", lot_size="0.1")


def naive_totals(events: Iterable[list[Event]]) -> dict[bytes, AuthorTotals]:
    """Sum each trade for both sides, in lots and in ticks x lots."""
    sums: dict[bytes, AuthorTotals] = {}
    for event in (event for batch in events for event in batch):
        for fill in event.fills if isinstance(event, Trade) else ():
            lots = int(fill.quantity / TEA.lot_size)
            value = lots * int(fill.price / TEA.tick_size)
            bought, sold, spent, received = sums.get(fill.order_id.author, (0, 0, 0, 0))
            if fill.side == "buy":
                bought, spent = bought + lots, spent + value
            else:
                sold, received = sold + lots, received + value
            sums[fill.order_id.author] = bought, sold, spent, received
    return sums


def fills_of(author: bytes, events: Iterable[list[Event]]) -> list[Fill]:
    trades = [event for batch in events for event in batch if isinstance(event, Trade)]
    return [fill for trade in trades for fill in trade.fills if fill.order_id.author == author]


@pytest.mark.long
@settings(max_examples=60)
@given(
    seed=st.integers(0, 2**32),
    self_trade=st.sampled_from(["allow", "cancel-resting"]),
)
def test_totals_and_fills_match_reference_after_rollbacks(seed: int, self_trade: str) -> None:
    random = SeededRandom(seed)
    market = Market("TEA", tick_size="0.5", lot_size="0.1", self_trade=self_trade)
    commands = random_commands(random, 120, authors=3)
    model = NaiveMarket(market)
    for command in commands:
        model.apply(*command)
    engine = MatchingEngine(market)
    for _ in range(25):
        for command in commands[engine.position :][: random.below(40)]:
            engine.apply(*command)
        engine.final_position = final = random.between(
            min(engine.final_position, engine.position), engine.position
        )
        now = naive_totals(model.events[: engine.position])
        final_totals = naive_totals(model.events[:final])
        if random.chance(40_000):
            assert engine.final_totals() == final_totals
        for author in {key[0] for key, _ in commands}:
            made = fills_of(author, model.events[: engine.position])
            assert engine.fills(author) == made
            start, last = random.below(engine.position + 1), random.below(5)
            since = fills_of(author, model.events[start : engine.position])
            assert engine.fills(author, start) == since
            assert engine.fills(author, start, last=last) == since[max(0, len(since) - last) :]
            assert engine.fills(author, 0, final) == fills_of(author, model.events[:final])
            orders = [
                engine.order(key)
                for key, instruction, *_ in commands[: engine.position]
                if key[0] == author and isinstance(instruction, Placement)
            ]
            closed = [order for order in orders if order and order.state != "open"]
            assert engine.closed_by(author, None) == closed
            assert engine.closed_by(author, last) == closed[max(0, len(closed) - last) :]
            assert engine.totals_of(author, final=False) == now.get(author, (0, 0, 0, 0))
            assert engine.totals_of(author, final=True) == final_totals.get(author, (0, 0, 0, 0))
        engine.rewind(random.between(final, engine.position))


def test_self_trade_counts_on_both_sides() -> None:
    engine = MatchingEngine(TEA)
    engine.apply((A, 0, 0), Placement(0, BUY, price=10, quantity=3, order_type=GTC))
    engine.apply((A, 1, 0), Placement(0, SELL, price=0, quantity=2, order_type=IOC))
    assert engine.totals_of(A, final=False) == (2, 2, 20, 20)
    assert engine.totals_of(A, final=True) == (0, 0, 0, 0)
    assert engine.final_totals() == {}
    engine.final_position = 2
    assert engine.final_totals() == {A: (2, 2, 20, 20)}


@pytest.mark.parametrize("is_queried_before", [True, False])
def test_rollback_removes_trades_from_author_totals(is_queried_before: bool) -> None:
    engine = MatchingEngine(TEA)
    engine.apply((A, 0, 0), Placement(0, BUY, price=10, quantity=3, order_type=GTC))
    engine.apply((B, 0, 0), Placement(0, SELL, price=0, quantity=2, order_type=IOC))
    engine.final_position = 2
    if is_queried_before:
        assert engine.final_totals() == {A: (2, 0, 20, 0), B: (0, 2, 0, 20)}
    engine.rewind(1)
    assert engine.totals_of(B, final=False) == (0, 0, 0, 0)
    assert engine.final_totals() == {}


@pytest.mark.parametrize("last", [1, 2, 3, None])
def test_newest_closed_orders_are_found_among_those_from_a_checkpoint(last: int | None) -> None:
    engine = MatchingEngine(TEA)
    for seq, price in enumerate([11, 12, 10]):  # a checkpoint lists them by price
        engine.apply((A, seq, 0), Placement(0, SELL, price=price, quantity=1, order_type=GTC))
    engine.final_position = 3
    _, engine = engine.rotate()
    engine.apply((A, 3, 0), Placement(0, SELL, price=13, quantity=1, order_type=GTC))
    engine.apply((B, 0, 0), Placement(0, BUY, price=13, quantity=4, order_type=GTC))
    newest = [0, 1, 2, 3][-(last or 4) :]
    assert [order.order_id.seq for order in engine.closed_by(A, last)] == newest
