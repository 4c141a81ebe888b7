"""Candles that begin with an old market's bare trades follow every later change."""

import pickle
from itertools import groupby

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.old_replicas import PACE_MS, OldReplica, counting_block_decodes
from support.repetition import example_counts
from support.tiny_windows import tiny_windows

import gossipbook as gb
from gossipbook.genesis import ms_at, time_at
from gossipbook.market_data import Candles

ORDERS = st.builds(
    lambda side, price, lots: side(price, lots),
    st.sampled_from([buy, sell]),
    st.integers(98, 102),
    st.integers(1, 4),
)
CALLS = st.lists(ORDERS, min_size=1, max_size=3)


@pytest.fixture(autouse=True, scope="module")
def counts():
    with tiny_windows() as counts:
        yield counts


def model_trades(old):
    events = [event for of_command in old.model().events for event in of_command]
    return [event for event in events if isinstance(event, gb.Trade)]


def model_candles(old, length_s):
    candles = []
    for number, group in groupby(model_trades(old), lambda t: ms_at(t.time) // (1_000 * length_s)):
        prices, lots = zip(*[(trade.price, trade.quantity) for trade in group], strict=True)
        values = prices[0], max(prices), min(prices), prices[-1], sum(lots)
        candles.append((number * 1_000 * length_s, *map(float, values)))
    return candles


def with_candles(old, candles):
    candles.feed(old.replica.queries.history(old.symbol))
    old.updates.clear()
    return candles


def add_late(old, author, *commands, time_ms):
    old.add(author.write(*commands, hlc=at(time_ms)))
    old.apply(at_once=True)


@pytest.mark.long
@example_counts(in_ci=20, in_soaks=100)
@given(
    st.lists(CALLS, min_size=12, max_size=20),
    st.lists(st.tuples(st.integers(0, 22), CALLS), min_size=1, max_size=4),
    st.sampled_from([1, 7, 3_600]),
)
def test_candles_equal_those_of_the_model_after_each_late_order(calls, late_calls, length_s):
    """A late order has the very timestamp of an older one, so that keys decide their order."""
    old, candles = OldReplica(), Candles(length_s)
    for number, call in enumerate(calls):
        old.write([old.owner, old.bot][number % 2], *call)
    chart = {
        candle.ms: candle for candle in candles.feed(old.replica.queries.history(old.symbol)) or []
    }
    for number, (place, call) in enumerate(late_calls):
        old.updates.clear()
        before = model_trades(old)
        add_late(old, TestAuthor(3 + number), *call, time_ms=place * PACE_MS)
        for update in old.updates:
            chart |= {candle.ms: candle for candle in candles.feed(update) or []}
        shown = sorted(candle for candle in chart.values() if candle.volume)
        assert shown == candles.rows == model_candles(old, length_s)
        kept = {trade.id for trade in model_trades(old)}
        for trade in [*before, *model_trades(old)]:
            assert (trade in candles) == (trade.id in kept)


def test_first_candles_decode_no_command_and_build_no_packed_event():
    old = OldReplica()
    old.trade(10)
    with counting_block_decodes() as decode:
        candles = with_candles(old, Candles(7))
    assert decode.call_count == 0 and len(old.history.segments.all) > 2
    assert candles.rows == pickle.loads(pickle.dumps(candles)).rows == model_candles(old, 7)


@pytest.mark.parametrize("is_before", [True, False], ids=["before the history", "after it"])
def test_forgotten_candle_stays_omitted_when_a_late_order_changes_it(is_before):
    old, candles, latest = OldReplica(), Candles(1), time_at(START_MS + 4 * PACE_MS)
    old.trade(10)
    if is_before:
        candles.forget(latest)
    with_candles(old, candles)
    if not is_before:
        candles.forget(latest)
    add_late(old, TestAuthor(3), buy(101), time_ms=PACE_MS + 1)
    changed = [candle for update in old.updates for candle in candles.feed(update) or []]
    assert changed and min(changed).ms > ms_at(latest)
    assert candles.rows == [row for row in model_candles(old, 1) if row[0] > ms_at(latest)]


def test_subclass_is_given_every_event():
    class Counting(Candles):
        count = 0

        def add(self, event):
            self.count += 1
            super().add(event)

    old = OldReplica()
    old.trade(10)
    candles = with_candles(old, Counting(7))
    assert candles.count == 30 and candles.rows == model_candles(old, 7)


def test_window_of_a_function_keeps_its_trades_if_it_recurs():
    """Local half hours do so when the clocks go back, since their starts compare equal."""

    def begin(time):
        return time_at(ms_at(time) % (4 * PACE_MS))

    old = OldReplica()
    old.trade(10)
    assert [candle.volume for candle in with_candles(old, Candles(begin)).rows] == [5, 5]
