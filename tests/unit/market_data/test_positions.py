"""Positions are exact in any decimal context, and agree with integer tick and lot totals."""

from datetime import UTC, datetime
from decimal import Context, Decimal, localcontext
from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.repetition import soak_except

import gossipbook as gb
from gossipbook.market_data import Positions
from gossipbook.market_data.positions import Position, position_of

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
MAX_UNITS = 2**63 - 1
MARKETS = [
    gb.Market("TEA"),
    gb.Market("BTC", "0.01", "0.00000001"),
    gb.Market("TOKEN", "0.000000000000000003", "0.000000000000000007"),
    gb.Market("LARGE", MAX_UNITS, MAX_UNITS),
]
SIZES = st.integers(1, 99) | st.integers(1, MAX_UNITS)


@pytest.mark.long
@pytest.mark.parametrize("digits", soak_except([8, 28], 28))
@given(
    st.sampled_from(MARKETS),
    st.lists(st.tuples(st.sampled_from(["buy", "sell"]), SIZES, SIZES), max_size=8),
)
def test_trades_and_sums_of_ticks_and_lots_give_the_same_exact_position(
    digits: int, market: gb.Market, sizes: list[tuple[gb.Side, int, int]]
) -> None:
    trades = [trade(market, seq, *size) for seq, size in enumerate(sizes)]
    sums = tuple(
        sum(lots * (ticks if is_money else 1) for side, ticks, lots in sizes if side == wanted)
        for is_money in (False, True)
        for wanted in ("buy", "sell")
    )
    price = market.ticks_to_price(MAX_UNITS)
    with localcontext(Context(prec=digits)):
        positions = Positions()
        for executed in trades:
            positions.add(executed)
        position = positions[BOB]
        assert position_of(market, sums) == position
        quantity, cash, profit = position.quantity, position.cash, position.profit(price)
        for executed in trades:
            positions.take_back(executed)
        assert not any(positions[BOB]), "every trade was rolled back"
    tick, lot = Fraction(market.tick_size), Fraction(market.lot_size)
    bought, sold, spent, received = map(Fraction, position)
    assert (bought, sold) == (sums[0] * lot, sums[1] * lot)
    assert (spent, received) == (sums[2] * tick * lot, sums[3] * tick * lot)
    assert (quantity, cash) == (bought - sold, received - spent)
    assert profit == received - spent + (bought - sold) * Fraction(price)


def trade(market: gb.Market, seq: int, side: gb.Side, ticks: int, lots: int) -> gb.Trade:
    """Return a trade in which Bob takes an order of Alice's."""
    taker, maker = (gb.OrderId(market.symbol, author, seq, 0) for author in (BOB, ALICE))
    price, quantity = market.ticks_to_price(ticks), market.lots_to_quantity(lots)
    time = datetime(2026, 3, 1, tzinfo=UTC)
    return gb.Trade(taker, taker, maker, price, quantity, side, market.symbol, None, time)


@pytest.mark.parametrize("digits", [8, 28])
def test_average_price_does_not_depend_on_the_decimal_context(digits: int) -> None:
    longest = Decimal(MAX_UNITS**2)
    third = Position(bought=Decimal(3), spent=Decimal(2))
    at_one_price = Position(sold=Decimal(7), received=Decimal(7 * MAX_UNITS**2))
    with localcontext(Context(prec=digits)):
        assert third.average_buy_price == Decimal("0.6666666666666666666666666667")
        assert at_one_price.average_sell_price == longest
