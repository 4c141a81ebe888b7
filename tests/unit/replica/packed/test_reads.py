"""Reads join the segments with the live engine, and small ones decode few segments or none."""

import pytest
from reference.authors import buy, sell
from support.old_replicas import OldReplica, counting_segment_decodes
from support.tiny_windows import tiny_windows

import gossipbook as gb
from gossipbook.replica.packed import reads
from gossipbook.replica.packed.reads import DecodedSegments

OWN_ORDERS = 4


@pytest.fixture
def rare_trader():
    """The owner buys once in a while, at 100, 101 and so on, among the bot's many trades."""
    with tiny_windows(per_kept=8, decoded=0):
        old = OldReplica()
        for number in range(OWN_ORDERS):
            old.write(old.bot, sell(100 + number))
            old.write(old.owner, buy(100 + number))
            old.trade(5)
        old.trade(3)
        assert old.history.segments.length_of(old.owner.author) == OWN_ORDERS
        yield old


def test_reads_of_rare_own_orders_decode_no_segment(rare_trader):
    queries, reads = rare_trader.replica.queries, rare_trader.history.retained
    owner, prices = rare_trader.owner.author, [100, 101, 102, 103]
    ids = [gb.OrderId("AAA", owner, seq, 0) for seq in range(OWN_ORDERS)]
    with counting_segment_decodes() as decode:
        assert [fill.price for fill in reads.fills(owner, 10)] == prices
        assert [fill.price for fill in reads.fills(owner, 2)] == prices[2:]
        assert [trade.price for trade in queries.trades("AAA", 3, author=owner)] == prices[1:]
        assert [queries.order(order_id).state for order_id in ids] == ["filled"] * OWN_ORDERS
        assert [reads.outcome(order_id[1:]).price for order_id in ids] == prices
        assert [order.order_id for order in queries.closed_orders(["AAA"], None)] == ids
        assert queries.traded(rare_trader.history, owner, final=False) == (4, 0, 406, 0)
    assert decode.call_count == 0


def test_reads_of_rare_trades_decode_no_segment():
    with tiny_windows(per_kept=8):
        old = OldReplica()
        for price in (100, 101, 102):
            old.trade(1, price=price)
            for _ in range(10):
                old.write(old.bot, buy(1))
    assert old.history.live.engine.trades() == []
    with counting_segment_decodes() as decode:
        assert [trade.price for trade in old.replica.queries.trades("AAA", 5)] == [100, 101, 102]
    assert decode.call_count == 0


def test_reads_of_an_author_without_orders_decode_no_segment(old):
    owner, queries = old.owner.author, old.replica.queries
    with counting_segment_decodes() as decode:
        assert old.history.retained.fills(owner, 10) == []
        assert queries.closed_orders(["AAA"], 10) == ()
        assert queries.order(gb.OrderId("AAA", owner, 0, 0)) is None
    assert decode.call_count == 0


def test_read_of_another_authors_order_decodes_its_segment_once(old):
    order_id = gb.OrderId("AAA", old.bot.author, 0, 0)
    with counting_segment_decodes() as decode:
        assert [old.replica.queries.order(order_id).state for _ in range(3)] == ["filled"] * 3
    assert decode.call_count == 1


def test_newest_fills_decode_only_the_newest_segments(old):
    with counting_segment_decodes() as decode:
        assert len(old.history.retained.fills(old.bot.author, 6)) == 6
    decoded = {call.args[0] for call in decode.call_args_list}
    assert decoded and all(segment.end > 40 - 6 for segment in decoded)


@pytest.mark.parametrize("last", [None, 0, 1, 7, 20, 21])
def test_newest_trades_span_segments(old, last):
    expected = old.model().all_trades()
    first = 0 if last is None else max(0, len(expected) - last)
    assert old.replica.queries.trades("AAA", last) == expected[first:]


def test_cache_drops_the_segment_that_was_used_longest_ago(old, monkeypatch):
    monkeypatch.setattr(reads, "LEAST_DECODED", 1)
    market = old.history.segments.market
    first, second, third = old.history.segments.all[-3:]
    sizes = [segment.decode(market).position for segment in (first, second, third)]
    cache = DecodedSegments(sum(sizes) - 1)
    with counting_segment_decodes() as decode:
        for segment in (first, second, first, third, first, second):
            cache.engine_of(segment, market)
    assert [call.args[0] for call in decode.call_args_list] == [first, second, third, second]


def test_cache_keeps_a_few_segments_whatever_their_size(rare_trader):
    segments, cache = rare_trader.history.segments, DecodedSegments(0)
    with counting_segment_decodes() as decode:
        for segment in 2 * segments.all[: reads.LEAST_DECODED]:
            cache.engine_of(segment, segments.market)
    assert decode.call_count == reads.LEAST_DECODED


def test_polling_old_orders_of_a_busy_author_decodes_each_segment_once(rare_trader, monkeypatch):
    monkeypatch.setattr(reads, "LEAST_DECODED", 1)
    history = rare_trader.history
    keys = [(rare_trader.bot.author, seq, 0) for seq in range(0, 40, 5)]

    def poll():
        return [(history.status_of(key), history.retained.outcome(key)) for key in keys]

    first = poll()
    with counting_segment_decodes() as decode:
        assert poll() == first
    assert not decode.called and all(status.state == "filled" for status, _ in first)
