"""A capital M in the length of a window means calendar months, as in ccxt."""

import pickle
from datetime import datetime
from decimal import Decimal

import pytest

import gossipbook as gb
from gossipbook.market_data import Candles

TIMES = "2028-01-31T23:59:59Z", "2028-02-01T00:00:00Z", "2028-02-29T12:00:00Z", "2028-12-31T23:00Z"


def trade_at(seq: int, time: str) -> gb.Trade:
    order, one = gb.OrderId("TEA", bytes(32), seq, 0), Decimal(1)
    return gb.Trade(order, order, order, one, one, "buy", "TEA", one, datetime.fromisoformat(time))


@pytest.mark.parametrize(
    ("length", "volumes"),
    [("1M", {"01": 1, "02": 2, "12": 1}), ("3M", {"01": 3, "10": 1}), ("12M", {"01": 4})],
)
def test_candles_follow_calendar_months(length: str, volumes: dict[str, int]) -> None:
    candles = pickle.loads(pickle.dumps(Candles(length)))
    for seq, time in enumerate(TIMES):
        candles.add(trade_at(seq, time))
    assert [(candle.ms / 1000, candle.volume) for candle in candles.rows] == [
        (datetime.fromisoformat(f"2028-{month}-01T00:00Z").timestamp(), volume)
        for month, volume in volumes.items()
    ]


@pytest.mark.parametrize("length", ["5M", "15M", "0.5M", "0M"])
def test_months_that_do_not_divide_a_year_are_refused(length: str) -> None:
    with pytest.raises(gb.UsageError, match=f"for minutes, write '{length.lower()}'"):
        Candles(length)
