"""Ledger queries over the hash tree match a filter over a plain list of all trades."""

import pickle
from datetime import UTC, datetime, timedelta
from functools import cache
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import Placement
from gossipbook.genesis import time_at
from gossipbook.ledger.builder import SegmentBuilder
from gossipbook.ledger.query import Query, Reading, Snapshot
from gossipbook.ledger.tree import Origin, append, block_id, decode_block

AUTHORS = [bytes([number]) * 32 for number in range(4)]


@cache
def ledger(block_count, first=0):
    """Return a ledger snapshot, its blocks by id, and all its trades. Each block has three trades,
    and three more follow the last block. Command 2n + 1 makes trade n, at about 10 * n ms; every
    seventh trade is backdated.
    """
    random, roots, blocks, trades, segments = Random(block_count), (), {}, [], []
    for _ in range(block_count + 1):
        number = first + len(trades)
        roots, made = append(roots, segments, sealed_ms=10 * number)
        blocks |= {block.id: block.data for block in made}
        engine = MatchingEngine(gb.Market("TEA"))
        for seq in range(number, number + 3):
            time_ms = 10 * seq // (1 if seq % 7 else 2)
            for side in (0, 1):
                key = random.choice(AUTHORS[:3]), seq, side
                engine.apply(key, Placement(0, side, price=5, quantity=1, order_type=GTC), time_ms)
        segments = SegmentBuilder(engine, first=number, offset=2 * number).segments(engine.position)
        trades += engine.trades()
    origin = Origin(10 * first, 10 * first - 5) if first else Origin()
    return Snapshot("TEA", origin, first, 2 * first, roots, segments), blocks, trades


def read(snapshot, blocks, loaded=None, **arguments):
    reading = Reading(snapshot, Query(**arguments))
    while (reference := reading.advance()) is not None:
        if loaded is not None:
            loaded.append(reference)
        reading.supply(blocks.get(reference.id))
    return reading.page


numbers = st.none() | st.integers(0, 70)
times = st.none() | st.integers(0, 700_000).map(lambda us: time_at(0) + timedelta(microseconds=us))


key_sets = st.lists(st.sampled_from(AUTHORS), max_size=2, unique=True).map(tuple)


def is_of(keys, trade):
    return not keys or trade.taker.author in keys or trade.maker.author in keys


@pytest.mark.long
@given(st.integers(0, 20), numbers, numbers, key_sets, times, times, numbers)
def test_query_equals_a_filter_over_all_trades(count, start, limit, keys, after, before, position):
    snapshot, blocks, trades = ledger(count)
    filters = {"keys": keys, "after": after, "before": before, "position": position}
    unread = [
        (number, trade)
        for number, trade in enumerate(trades)
        if number >= (start or 0) and 2 * number + 1 >= (position or 0)
    ]
    later = [number for number, trade in unread if before is not None and trade.time >= before]
    end = later[0] if later else max(len(trades), start or 0)
    is_cut = after is None and (start, limit, position) != (None, None, None)
    expected = {
        number: trade
        for number, trade in unread
        if is_of(keys, trade)
        and (after is None or after <= trade.time)
        and number not in later
        and (number < end or not is_cut)
    }
    page = read(snapshot, blocks, start=start, limit=limit, **filters)
    assert list(zip(page.numbers, page, strict=True)) == list(expected.items())[:limit]
    rest = read(snapshot, blocks, start=page.next, **filters)
    assert page + rest == list(expected.values())
    if after is not None and not expected:
        assert rest.next == end
    if after is None:
        assert rest.next == end
        assert rest.deferred == any(number > end and number not in later for number, _ in unread)


@pytest.mark.long
@given(st.integers(0, 20), st.none() | st.integers(1, 9), key_sets, st.lists(times, max_size=6))
def test_consecutive_periods_hold_every_trade_once(count, limit, keys, ends):
    snapshot, blocks, trades = ledger(count)
    cursor, settled = 0, []
    for end in [*ends, None]:
        while True:
            page = read(snapshot, blocks, start=cursor, limit=limit, keys=keys, before=end)
            assert all(end is None or trade.time < end for trade in page)
            cursor = page.next
            settled += page
            if not page:
                break
    assert settled == [trade for trade in trades if is_of(keys, trade)]


def test_late_trade_is_deferred_to_the_next_period():
    snapshot, blocks, _ = ledger(3)  # trades 5 to 8 are dated 50, 60, 35 and 80 ms
    first = read(snapshot, blocks, start=0, before=time_at(55))
    assert (first.numbers, first.next, first.deferred) == ([0, 1, 2, 3, 4, 5], 6, True)
    second = read(snapshot, blocks, start=6, before=time_at(85))
    assert (second.numbers, second.next, second.deferred) == ([6, 7, 8], 9, False)
    assert read(snapshot, blocks, before=time_at(55)).numbers == [0, 1, 2, 3, 4, 5, 7]


def test_period_needs_no_block_of_the_next_period():
    snapshot, blocks, trades = ledger(7)
    holed = {id: data for id, data in blocks.items() if id != snapshot.roots[2].id}
    assert read(snapshot, holed, start=0, before=time_at(175)) == trades[:18]


@pytest.mark.long
@given(st.integers(0, 20), numbers, times, times)
def test_reading_knows_whether_its_cursor_passed_a_trade(count, start, after, before):
    snapshot, blocks, trades = ledger(count)
    reading = Reading(snapshot, Query(start=start or 0, after=after, before=before))
    while (reference := reading.advance()) is not None:
        reading.supply(blocks[reference.id])
    passed = range(start or 0, min(reading.page.next, len(trades)))
    assert reading.has_skipped or reading.page.numbers == list(passed)
    assert after is not None or not reading.has_skipped


@pytest.mark.parametrize("count", [1, 7, 8, 100])
def test_reading_any_trade_loads_a_logarithmic_number_of_blocks(count):
    snapshot, blocks, trades = ledger(count)
    assert len(snapshot.roots) == count.bit_count()
    for start, trade in enumerate(trades):
        loaded = []
        assert read(snapshot, blocks, loaded, start=start, limit=1) == [trade]
        assert len(loaded) <= count.bit_length()


def test_blocks_are_reachable_by_hash_and_no_older_than_their_children():
    snapshot, blocks, _ = ledger(13)
    references = list(snapshot.roots)
    for reference in references:
        assert block_id(blocks[reference.id]) == reference.id
        children, _ = decode_block(blocks[reference.id])
        assert all(child.span.latest_ms <= reference.span.latest_ms for child in children)
        references += children
    assert sorted(reference.id for reference in references) == sorted(blocks)


def test_error_for_a_missing_block_reports_the_missing_trades():
    snapshot, blocks, trades = ledger(7)
    holed = {id: data for id, data in blocks.items() if id != snapshot.roots[1].id}
    with pytest.raises(gb.HistoryForgotten, match=r"TEA lacks trades 12 to 17 .* start=18"):
        read(snapshot, holed)
    assert read(snapshot, holed, limit=12) == trades[:12]
    assert read(snapshot, holed, start=18) == trades[18:]
    assert read(snapshot, holed, after=time_at(181)) == [trades[n] for n in (19, 20, 22, 23)]


def test_ledger_of_an_upgraded_network_reports_where_it_begins():
    snapshot, blocks, trades = ledger(2, first=50)
    page = pickle.loads(pickle.dumps(read(snapshot, blocks)))
    assert (page, page.first, page.begins, page.next) == (trades, 50, time_at(500), 59)
    for covered in ({"start": 50}, {"position": 100}, {"start": 50, "after": time_at(0)}):
        assert read(snapshot, blocks, **covered) == trades
    assert read(snapshot, blocks, after=page.begins)[0] == trades[0]
    for earlier in (
        {"start": 0},
        {"start": 49},
        {"position": 99},
        {"after": time_at(495)},
        {"before": time_at(400)},
    ):
        with pytest.raises(gb.HistoryForgotten, match="begins with trade 50"):
            read(snapshot, blocks, **earlier)


@pytest.mark.parametrize(
    "arguments",
    [
        {"start": -1},
        {"start": True},
        {"limit": 1.5},
        {"after": datetime(2026, 1, 1, tzinfo=UTC).replace(tzinfo=None)},
        {"before": "2026-01-01"},
    ],
)
def test_invalid_query_argument_is_named_in_the_error(arguments):
    with pytest.raises(gb.UsageError, match=f"invalid {next(iter(arguments))}="):
        Query(**arguments)
