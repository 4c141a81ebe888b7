"""Lengths of windows: a capital M means calendar months, as in ccxt, and NumPy's units count."""

import pickle
from datetime import datetime
from decimal import Decimal

import numpy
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


@pytest.mark.parametrize("unit", ["m", "s", "ms", "us", "ns", "10ns", "ps"])
def test_numpy_minute_is_a_minute_in_every_unit(unit: str) -> None:
    candles = Candles(numpy.timedelta64(1, "m").astype(f"timedelta64[{unit}]"))
    for seq, time in enumerate(["00:00", "00:59", "01:00"]):
        candles.add(trade_at(seq, f"1970-01-01T00:{time}Z"))
    assert [(candle.ms, candle.volume) for candle in candles.rows] == [(0, 2), (60_000, 1)]


@pytest.mark.parametrize(
    "length",
    [
        numpy.timedelta64(1, "M"),
        numpy.timedelta64(1, "Y"),
        numpy.timedelta64("NaT", "s"),
        numpy.datetime64(60, "ns"),
    ],
    ids=repr,
)
def test_numpy_time_that_is_no_fixed_duration_is_refused(length: object) -> None:
    with pytest.raises(gb.UsageError, match="invalid window length"):
        Candles(length)
