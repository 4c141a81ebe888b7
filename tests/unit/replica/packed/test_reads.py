"""Reads join the segments with the live engine, and small ones decode few blocks or none."""

import pytest
from reference.authors import buy, sell
from support.old_replicas import OldReplica, counting_block_decodes
from support.tiny_windows import tiny_windows

import gossipbook as gb
from gossipbook.book.payload import Cancellation
from gossipbook.replica.packed.segment import RECORDS_PER_COMMAND

OWN_ORDERS = 4


@pytest.fixture
def rare_trader():
    """The owner buys once in a while, at 100, 101 and so on, among the bot's many trades."""
    with tiny_windows(per_kept=8):
        old = OldReplica()
        for number in range(OWN_ORDERS):
            old.write(old.bot, sell(100 + number))
            old.write(old.owner, buy(100 + number))
            old.trade(5)
        old.trade(3)
        assert old.history.segments.length_of(old.owner.author) == OWN_ORDERS
        yield old


def test_reads_of_rare_own_orders_decode_only_their_blocks(rare_trader):
    queries, reads = rare_trader.replica.queries, rare_trader.history.retained
    owner, prices = rare_trader.owner.author, [100, 101, 102, 103]
    ids = [gb.OrderId("AAA", owner, seq, 0) for seq in range(OWN_ORDERS)]
    with counting_block_decodes() as decode:
        assert [fill.price for fill in reads.fills(owner, 10)] == prices
        assert [fill.price for fill in reads.fills(owner, 2)] == prices[2:]
        assert [trade.price for trade in queries.trades("AAA", 3, author=owner)] == prices[1:]
        assert [queries.order(order_id).state for order_id in ids] == ["filled"] * OWN_ORDERS
        assert [reads.outcome(order_id[1:]).price for order_id in ids] == prices
        assert [order.order_id for order in queries.closed_orders(["AAA"], None)] == ids
        assert queries.traded(rare_trader.history, owner, final=False) == (4, 0, 406, 0)
    assert decode.call_count == OWN_ORDERS


def test_reads_of_rare_trades_decode_only_their_blocks():
    with tiny_windows(per_kept=8):
        old = OldReplica()
        for price in (100, 101, 102):
            old.trade(1, price=price)
            for _ in range(10):
                old.write(old.bot, buy(1))
    assert old.history.live.engine.trades() == []
    with counting_block_decodes() as decode:
        assert [trade.price for trade in old.replica.queries.trades("AAA", 5)] == [100, 101, 102]
    assert decode.call_count == 3


def test_reads_of_an_author_without_orders_decode_no_block(old):
    owner, queries = old.owner.author, old.replica.queries
    with counting_block_decodes() as decode:
        assert old.history.retained.fills(owner, 10) == []
        assert queries.closed_orders(["AAA"], 10) == ()
        assert queries.order(gb.OrderId("AAA", owner, 0, 0)) is None
    assert decode.call_count == 0


def test_status_of_an_old_order_decodes_no_block(old):
    ids = [gb.OrderId("AAA", old.bot.author, seq, 0) for seq in range(40)]
    with counting_block_decodes() as decode:
        assert {old.replica.queries.order(order_id).state for order_id in ids} == {"filled"}
    assert decode.call_count == 0


def test_outcomes_in_sequence_decode_each_block_once(old):
    with counting_block_decodes() as decode:
        for seq in range(40):
            assert old.history.retained.outcome((old.bot.author, seq, 0)).command_id.seq == seq
    blocks = [block for segment in old.history.segments.all for block in segment.blocks]
    assert [call.args[0] for call in decode.call_args_list] == blocks


def test_no_read_needs_a_snapshot(rare_trader):
    for segment in rare_trader.history.segments.all:
        segment.snapshot = b""
    rare_trader.check()
    assert len(rare_trader.replica.queries.closed_orders(["AAA"], None)) == OWN_ORDERS
    assert rare_trader.replica.rebuilt_count == 0


def test_keys_between_packed_commands_are_unknown(old):
    entry = old.write(old.owner, buy(1, market=1), Cancellation(0, 7, 0), buy(1, market=1))
    old.trade(5)
    keys = [(entry.author, 0, index) for index in range(4)]
    assert [old.history.retained.outcome(key) is None for key in keys] == [True, False, True, True]
    assert [old.history.status_of(key) for key in keys] == [None] * 4


def test_sweep_of_the_book_shares_no_block_with_its_neighbours():
    with tiny_windows(block=4):
        old = OldReplica()
    count = 4 * RECORDS_PER_COMMAND + 1
    old.write(old.bot, *[sell(100)] * count, buy(100, count), sell(100))
    old.trade(5)
    old.step_to_swap()
    blocks = [block for segment in old.history.segments.all for block in segment.blocks]
    (block,) = [each for each in blocks if each.trade_count >= count]
    assert (block.start, block.end) == (count, count + 1)
    old.check()


def test_newest_fills_decode_only_the_newest_blocks(old):
    with counting_block_decodes() as decode:
        assert len(old.history.retained.fills(old.bot.author, 6)) == 6
    decoded = {call.args[0] for call in decode.call_args_list}
    assert decoded and all(block.end > 40 - 6 for block in decoded)


@pytest.mark.parametrize("last", [None, 0, 1, 7, 20, 21])
def test_newest_trades_span_segments(old, last):
    expected = old.model().all_trades()
    first = 0 if last is None else max(0, len(expected) - last)
    assert old.replica.queries.trades("AAA", last) == expected[first:]
