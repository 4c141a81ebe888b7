"""Queries for order status, fills and trades."""

from decimal import Decimal, localcontext
from unittest.mock import patch

import pytest
from reference.matching import random_commands
from support.repetition import repeated

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import FOK, GTC, IOC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement, Replacement
from gossipbook.genesis import Market
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom

A, B = b"a" * 32, b"b" * 32


def engine_after(*commands):
    engine = MatchingEngine(Market("X", "0.5", "1"))
    for key, command in commands:
        engine.apply(key, command)
    return engine


def summary(engine, key):
    status = engine.order(key)
    sizes = [int(size) for size in (status.quantity, status.remaining, status.filled)]
    return (status.state, status.price, *sizes, status.reason)


def test_order_status_reflects_each_change_and_rollback():
    engine = engine_after(
        ((A, 0, 0), Placement(0, BUY, price=10, quantity=10, order_type=GTC)),
        ((B, 0, 0), Placement(0, SELL, price=10, quantity=3, order_type=GTC)),
    )
    assert summary(engine, (A, 0, 0)) == ("open", Decimal(5), 10, 7, 3, None)
    assert summary(engine, (B, 0, 0)) == ("filled", Decimal(5), 3, 0, 3, None)
    engine.apply(
        (A, 1, 0), Replacement(0, target_seq=0, target_index=0, price=8, quantity=20, reduce_by=0)
    )
    assert summary(engine, (A, 0, 0)) == ("open", Decimal(4), 23, 20, 3, None)
    engine.apply((A, 2, 0), Cancellation(0, target_seq=0, target_index=0))
    assert summary(engine, (A, 0, 0)) == ("cancelled", Decimal(4), 23, 0, 3, "requested")
    engine.rewind(2)
    assert summary(engine, (A, 0, 0)) == ("open", Decimal(5), 10, 7, 3, None)
    engine.rewind(1)
    assert summary(engine, (A, 0, 0)) == ("open", Decimal(5), 10, 10, 0, None)
    assert engine.order((B, 0, 0)) is None


def test_orders_that_never_rested_have_a_status():
    engine = engine_after(
        ((A, 0, 0), Placement(0, BUY, price=10, quantity=2, order_type=GTC)),
        ((B, 0, 0), Placement(0, SELL, price=0, quantity=5, order_type=IOC)),
        ((B, 1, 0), Placement(0, SELL, price=10, quantity=5, order_type=FOK)),
    )
    assert summary(engine, (B, 0, 0)) == ("cancelled", None, 5, 0, 2, "market-remainder")
    assert summary(engine, (B, 1, 0)) == ("rejected", Decimal(5), 5, 0, 0, "fok-unfillable")
    assert engine.order((B, 2, 0)) is None


def test_trade_list_is_returned_as_an_independent_copy():
    engine = engine_after(
        ((A, 0, 0), Placement(0, BUY, price=10, quantity=2, order_type=GTC)),
        ((B, 0, 0), Placement(0, SELL, price=0, quantity=5, order_type=IOC)),
    )
    engine.trades().clear()
    assert len(engine.trades()) == 1


@pytest.mark.parametrize("self_trade", ["allow", "cancel-resting", "cancel-both"])
@pytest.mark.parametrize("seed", repeated(range(3)))
def test_final_status_and_fills_ignore_tentative_commands(seed, self_trade):
    market = Market("X", "0.5", "1", self_trade=self_trade)
    commands = random_commands(SeededRandom(seed), 120, authors=3, ending_from_ms=1_000)
    engine, sealed = MatchingEngine(market), MatchingEngine(market)
    for time_ms, command in enumerate(commands, 1_000):
        engine.apply(*command, time_ms)
    for position, command in enumerate(commands):
        sealed.apply(*command, now_ms := 1_000 + position)
        engine.final_position = sealed.final_position = position + 1
        fills = [fill for trade in sealed.trades() for fill in trade.fills]
        for key, _ in commands[max(0, position - 12) : position + 2]:
            assert engine.final_order(key, now_ms + 2) == sealed.order(key, now_ms + 2, now_ms + 2)
            assert engine.fills_of(key) == [fill for fill in fills if fill.order_id[1:] == key]
    assert engine.undone_count == 0
    engine.check()


def test_tentative_no_op_replacement_leaves_final_status_unchanged() -> None:
    engine, key = MatchingEngine(Market("TEA")), (PeerId(bytes(32)), 0, 0)
    engine.apply(key, Placement(0, BUY, price=100, quantity=5, order_type=GTC))
    engine.final_position = 1
    engine.apply(
        (key[0], 1, 0),
        Replacement(0, target_seq=0, target_index=0, price=100, quantity=0, reduce_by=0),
    )
    status = engine.final_order(key)
    assert status is not None
    assert (status.state, status.remaining, status.final) == ("open", 5, True)


def test_fills_of_all_orders_take_one_pass_over_the_history():
    class CountingKeys(list):
        sliced = 0

        def __getitem__(self, at):
            found = super().__getitem__(at)
            self.sliced += len(found) if isinstance(at, slice) else 0
            return found

    commands = [
        ((A, seq, 0), Placement(0, seq % 2, price=10, quantity=1, order_type=GTC))
        for seq in range(200)
    ]
    engine = engine_after(*commands)
    engine.final_position = engine.position
    keys = engine._history.keys = CountingKeys(engine._history.keys)
    assert [len(engine.fills_of(key)) for key, _ in commands] == [1] * 200
    assert keys.sliced == 100


def test_fills_follow_a_rollback_of_final_commands():
    sell, other = ((A, 0, 0), Placement(0, SELL, price=10, quantity=5, order_type=GTC)), (B, 0, 0)
    engine = engine_after(sell, (other, Placement(0, BUY, price=10, quantity=1, order_type=GTC)))
    engine.final_position = 2
    assert len(engine.fills_of(sell[0])) == 1
    engine.rewind(1)
    engine.apply(other, Placement(0, BUY, price=9, quantity=1, order_type=GTC))
    assert engine.fills_of(sell[0]) == []


@pytest.mark.parametrize("size", ["1", "1000", "0.25", "0.000000000000000001", str(2**63 - 1)])
@pytest.mark.parametrize("count", [1, 40, 2**63 - 1])
def test_amounts_are_exact_and_have_the_decimals_of_their_unit(size, count):
    market = Market("X", size, size)
    engine = MatchingEngine(market)
    engine.apply((A, 0, 0), Placement(0, BUY, price=count, quantity=count, order_type=GTC))
    with localcontext(prec=2):
        status = engine.order((A, 0, 0))
    amounts = status.price, status.quantity, status.filled
    expected = [market.ticks_to_price(units).as_tuple() for units in (count, count, 0)]
    assert [amount.as_tuple() for amount in amounts] == expected


def test_rollback_does_not_index_earlier_commands_again():
    engine = engine_after(
        *[
            ((A, seq, 0), Placement(0, BUY, price=10, quantity=1, order_type=GTC))
            for seq in range(3)
        ]
    )
    assert engine.order((A, 2, 0)).state == "open"
    engine.rewind(2)
    assert list(engine._index._positions) == [(A, 0, 0), (A, 1, 0)]


def test_status_of_an_unchanged_order_needs_no_lookup_of_its_final_state():
    engine, key = engine_after(), (A, 0, 0)
    engine.apply(
        key, Placement(0, BUY, price=10, quantity=1, order_type=GTC, expires_ms=2_000), 1_000
    )
    with patch.object(MatchingEngine, "final_order", wraps=engine.final_order) as final_order:
        engine.final_position = 1
        assert engine.order(key, 3_000, 3_000).reason == "expired"
    final_order.assert_not_called()
