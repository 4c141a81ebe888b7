"""A sweep's market maker swings its quotes across the range of prices, and stays within it."""

from itertools import islice

import pytest

import gossipbook as gb
from gossipbook import testing
from gossipbook.randomness import SeededRandom
from gossipbook.testing.order_flow import OrderFlow, price_moves

TEA = gb.Market("TEA")


def moves(ticks, count):
    flow = OrderFlow(ticks, (2, 3), testing.RaceProgram)
    return islice(price_moves(flow, TEA, SeededRandom(1), maker=0, has_taker=True), count)


@pytest.mark.parametrize("ticks", [(1, 1), (1, 2), (97, 103)])
def test_orders_reach_both_ends_of_the_ranges_and_go_no_further(ticks):
    intents = [intent for move in moves(ticks, 30) for step in move for intent in step.intents]
    orders = [intent for intent in intents if isinstance(intent, gb.LimitOrder)]
    prices = [order.price for order in orders]
    assert (min(prices), max(prices)) == ticks
    assert {order.quantity for order in orders} == {2, 3}


@pytest.mark.long
def test_each_move_trades_and_replaces_the_quotes():
    def check(peers):
        prices = [trade.price for trade in peers[0].trades("TEA")]
        assert len(prices) >= 6 and {97, 103} <= set(prices)
        assert len(peers[0].orders()) <= 2

    steps = [step for move in moves((97, 103), 6) for step in (*move, testing.RunFor(300))]
    schedule = testing.Schedule(2, steps=tuple(steps))
    testing.run_programs(schedule, gb.Genesis("shop", [TEA]), {}, check=check)
