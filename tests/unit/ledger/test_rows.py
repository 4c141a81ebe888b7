"""Ledger rows decode to the trades that the matching engine made."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement, Replacement
from gossipbook.book.trade_columns import TradeColumns
from gossipbook.genesis import MAX_START_MS
from gossipbook.gossip.framework.config import MAX_FRAME_BYTES
from gossipbook.ledger.builder import SegmentBuilder
from gossipbook.ledger.rows import MAX_ROWS, MAX_ROWS_BYTES, Rows, encode_rows
from gossipbook.ledger.tree import MAX_BLOCK_BYTES
from gossipbook.util.encoding import MAX_INTEGER, decode, encode

TEA = gb.Market("TEA", "0.01", "0.5")
AUTHORS = [bytes([number]) * 32 for number in range(3)]

sizes = st.integers(1, 4) | st.sampled_from([255, 257, 65_537, 1 << 32, MAX_INTEGER])
expiries = st.sampled_from([0, 0, 5_000, 1 << 41, MAX_INTEGER])
zero, no_label = st.just(0), st.just(b"")
labels = st.sampled_from([b"", b"", b" job-17", " räck 7".encode()])
instructions = st.one_of(
    st.builds(Placement, zero, st.integers(0, 1), sizes, sizes, zero, expiries, zero, labels),
    st.builds(Placement, zero, st.integers(0, 1), zero, sizes, st.just(1), zero, zero, labels),
    st.builds(
        Replacement, zero, st.integers(0, 9), zero, sizes, sizes, zero, expiries, zero, no_label
    ),
    st.builds(Cancellation, zero, st.integers(0, 9), zero, no_label),
)


def trades_in(segments):
    decoded = [Rows.decode(segment.rows) for segment in segments]
    return [rows.trade(place) for rows in decoded for place in range(rows.count)]


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from(AUTHORS), instructions, st.integers(0, 9_000))))
def test_rows_decode_to_the_trades_that_the_engine_reports(commands):
    engine = MatchingEngine(TEA)
    for seq, (author, instruction, time_ms) in enumerate(commands):
        engine.apply((author, seq, 0), instruction, time_ms)
    segments = SegmentBuilder(engine, first=0, offset=0).segments(engine.position)
    assert trades_in(segments) == engine.trades()


def sweep(count):
    """Return an engine in which one order has traded with ``count`` orders of distinct authors."""
    engine = MatchingEngine(TEA)
    for number in range(count):
        key = number.to_bytes(32), number << 50, number % 256
        terms = 1 + (number << 50), 1 + (number << 40), 0, MAX_INTEGER - (number << 50)
        engine.apply(key, Placement(0, SELL, *terms), 7)
    engine.apply(
        (AUTHORS[1], 0, 0), Placement(0, BUY, price=0, quantity=MAX_INTEGER, order_type=IOC), 9
    )
    return engine


def test_segments_do_not_depend_on_seal_boundaries():
    engine = MatchingEngine(TEA)
    stepwise = SegmentBuilder(engine, first=100, offset=1_000)
    for seq in range(2 * MAX_ROWS + 1):
        for side in (0, 1):
            engine.apply(
                (AUTHORS[side], seq, 0),
                Placement(0, side, price=5, quantity=1, order_type=GTC),
                seq,
            )
        stepwise.segments(engine.position) if seq % 400 == 0 else stepwise.advance(engine.position)
    segments = SegmentBuilder(engine, first=100, offset=1_000).segments(engine.position)
    assert stepwise.segments(engine.position) == segments
    assert [segment.span for segment in segments] == [
        (100, 612, 2_024, 0, 511),
        (612, 1_124, 3_048, 512, 1_023),
        (1_124, 1_125, 3_050, 1_024, 1_024),
    ]


def test_segments_exclude_tentative_trades():
    engine = sweep(3)
    assert SegmentBuilder(engine, first=0, offset=0).segments(engine.position - 1) == []


def test_trades_of_one_command_are_split_into_segments_of_bounded_size():
    engine = sweep(MAX_ROWS + 1)
    segments = SegmentBuilder(engine, first=0, offset=0).segments(engine.position)
    assert trades_in(segments) == engine.trades()
    assert len(segments) == 2


def test_largest_block_decodes_and_fits_a_frame():
    places = range(MAX_ROWS)

    def spread(largest):
        return [largest * (place % 2) for place in places]

    def keys(first):
        return [(first + place).to_bytes(32) for place in places]

    def labels(first):
        return [b"%032d %0128d" % (place, first + place) for place in places]

    numbers = dict.fromkeys(TradeColumns._fields, spread(MAX_INTEGER))
    numbers |= {name: spread(255) for name in numbers if "index" in name}
    trades = TradeColumns(**numbers)._replace(
        takers=keys(0),
        makers=keys(MAX_ROWS),
        times_ms=spread(MAX_START_MS),
        taker_sides=spread(1),
        taker_labels=labels(0),
        maker_labels=labels(MAX_ROWS),
    )
    rows = Rows.decode(encode_rows(gb.Market("*", family=True), MAX_INTEGER, trades))
    assert rows.columns == trades
    assert MAX_ROWS_BYTES < MAX_BLOCK_BYTES < MAX_FRAME_BYTES - 1_000


def test_rows_of_a_family_have_full_symbols():
    engine = MatchingEngine(gb.Market("ITEM/*", family=True))
    for seq, label in enumerate([b"sword", b"swords sword", b"sword job"]):
        for side in (BUY, SELL):
            engine.apply((AUTHORS[side], seq, 0), Placement(0, side, 5, 1, GTC, label=label))
    (segment,) = SegmentBuilder(engine, first=0, offset=0).segments(engine.position)
    assert trades_in([segment]) == engine.trades()
    places = [*map(Rows.decode(segment.rows).places_in, (b"sword", b"swords", b"job", b"nail"))]
    assert places == [[0, 2], [1], [], []]


@pytest.mark.parametrize(
    ("place", "value"),
    [(2, 0), (2, 2), (3, b"short"), (4, [9, b""]), (7, [1 << 60, b""]), (16, [2, b""]), (14, 5)],
)
def test_malformed_rows_raise_encoding_error(place, value):
    engine = sweep(3)
    ((_, data),) = SegmentBuilder(engine, first=0, offset=0).segments(engine.position)
    fields = decode(data, max_size=len(data))
    fields[place] = value
    with pytest.raises(gb.EncodingError):
        Rows.decode(encode(fields)).trade(0)
