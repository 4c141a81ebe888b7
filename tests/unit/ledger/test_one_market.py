"""A family has one ledger. Each read selects one market, and skips blocks outside a slot."""

from datetime import timedelta
from fractions import Fraction

import pytest

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import Placement
from gossipbook.genesis import time_at
from gossipbook.ledger.builder import SegmentBuilder
from gossipbook.ledger.newest import Search
from gossipbook.ledger.order_fills import FillSearch
from gossipbook.ledger.query import Query, Reading, Snapshot
from gossipbook.ledger.tree import Origin, append

ANN, BEN, CAT = (bytes([number]) * 32 for number in range(3))
FAMILY = gb.Market("CPU/*", every=timedelta(minutes=1), ahead=2)
MINUTE_MS = 60_000


def suffix_of(minute):
    return b"1970-01-01T00:%02d" % minute


def segments_at(minute, *, first, signed_ms=None):
    """Ann sells to Ben in the slot that closes next, and to Cat in the one after it."""
    engine, now_ms = MatchingEngine(FAMILY), minute * MINUTE_MS
    for number, buyer in enumerate((BEN, CAT)):
        closes = minute + 1 + number
        for side, author in enumerate((buyer, ANN)):
            order = Placement(0, side, 5, 1, GTC, closes * MINUTE_MS, label=suffix_of(closes))
            engine.apply((author, first + number, 0), order, signed_ms or now_ms, now_ms)
    return SegmentBuilder(engine, first=first, offset=2 * first).segments(engine.position)


def ledger(minutes, *, signed_ms=None):
    """Return a ledger with a block for each minute but the last, and those blocks. The slot that
    closes at minute m has the trades 2m - 3 and 2m - 2.
    """
    roots, blocks = (), {}
    for minute in range(minutes - 1):
        segments = segments_at(minute, first=2 * minute, signed_ms=signed_ms)
        roots, made = append(roots, segments, sealed_ms=minute * MINUTE_MS + 2_000)
        blocks |= {block.id: block.data for block in made}
    latest = segments_at(minutes - 1, first=2 * minutes - 2, signed_ms=signed_ms)
    return Snapshot(FAMILY.symbol, Origin(), 0, 0, roots, latest), blocks


def slot(snapshot, minute):
    suffix = suffix_of(minute)
    return snapshot._replace(suffix=suffix, hours_ms=FAMILY._family.hours_ms(suffix))


def run(reader, blocks):
    """Supply blocks to a reader, and return how many it has requested."""
    count = 0
    while (reference := reader.advance()) is not None:
        reader.supply(blocks.get(reference.id))
        count += 1
    return count


def read(snapshot, blocks, **query):
    run(reading := Reading(snapshot, Query(**query)), blocks)
    return reading.page


@pytest.mark.parametrize("signed_ms", [None, 1], ids=["on time", "before the slot opens"])
def test_each_read_finds_the_trades_of_one_slot(signed_ms):
    whole, blocks = ledger(8, signed_ms=signed_ms)
    for minute in range(2, 9):
        snapshot, numbers = slot(whole, minute), [2 * minute - 3, 2 * minute - 2]
        page = read(snapshot, blocks)
        assert (page.numbers, page.next) == (numbers, 16)
        assert {trade.market for trade in page} == {f"CPU/1970-01-01T00:0{minute}"}
        assert read(snapshot, blocks, keys=(BEN,)).numbers == numbers[1:]
        run(search := Search(snapshot, count=5), blocks)
        assert [number for number, _ in search.result.trades] == numbers
        assert search.result.first == 0


def test_pages_of_a_slot_neither_skip_nor_repeat():
    whole, blocks = ledger(8)
    first = read(slot(whole, 4), blocks, limit=1)
    second = read(slot(whole, 4), blocks, start=first.next, limit=1)
    assert (first.numbers, second.numbers) == ([5], [6])
    assert read(slot(whole, 4), blocks, start=second.next) == []


def test_search_of_a_slot_continues_an_earlier_one():
    earlier, blocks = ledger(4)
    run(first := Search(slot(earlier, 4), count=5), blocks)
    whole, blocks = ledger(20)
    run(second := Search(slot(whole, 4), count=5, earlier=first.result), blocks)
    assert [number for number, _ in second.result.trades] == [5, 6]


def test_slot_needs_only_its_own_blocks_and_their_ancestors():
    whole, blocks = ledger(33)  # one tree, in which the blocks 17, 19 and 23 lead to 16 and 17
    snapshot = slot(whole, 18)
    assert run(Reading(snapshot, Query()), blocks) == 5
    assert run(Search(snapshot, count=5), blocks) == 5
    order_id = gb.OrderId("CPU/1970-01-01T00:18", CAT, 33, 0)
    search = FillSearch(snapshot, {order_id: Fraction(1)}, pruned_count=999, signed_ms=0)
    assert run(search, blocks) == 5
    assert [fill.quantity for fill in search.fills_of(order_id)] == [1]


def test_lost_blocks_stop_only_the_slots_that_may_have_trades_there():
    whole, blocks = ledger(7)
    del blocks[whole.roots[0].id]  # the minutes 0 to 3
    assert read(slot(whole, 6), blocks).numbers == [9, 10]
    with pytest.raises(gb.HistoryUnavailable, match="lacks trades 0 to 7"):
        read(slot(whole, 5), blocks)


def test_slot_that_opens_after_the_ledger_begins_lacks_no_trade():
    origin = Origin(time_ms=3 * MINUTE_MS, latest_ms=MINUTE_MS)
    whole = Snapshot(FAMILY.symbol, origin, 8, 16, (), segments_at(4, first=8))
    assert read(slot(whole, 6), {}, start=0).numbers == [9]
    with pytest.raises(gb.HistoryForgotten, match="begins with trade 8"):
        read(slot(whole, 5), {}, start=0)
    assert read(slot(whole, 5), {}, after=time_at(4 * MINUTE_MS)).numbers == [8]
