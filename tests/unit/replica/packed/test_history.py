"""Packing moves old commands out of the live engine, and changes no result."""

import pytest
from reference.authors import TestAuthor, at, buy, sell
from support.old_replicas import OldReplica
from support.tiny_windows import TINY, tiny_windows

from gossipbook.book.payload import Cancellation


def test_young_market_is_not_packed(counts):
    young = OldReplica()
    young.trade(TINY.young // 2)
    assert not young.replica.is_old and not counts


def test_live_engine_stays_short_and_results_stay_the_same(old):
    for _ in range(10):
        old.trade(1)
        assert old.history.live.engine.position <= 2 * TINY.kept
    assert old.history.command_count == 60
    old.check()


def test_packing_sends_no_update(old):
    assert [update.position for update in old.updates] == [*range(40)]
    assert not any(update.undone for update in old.updates)


def test_packed_history_is_not_final(old):
    history = old.history
    assert history.retained.trades(final=True) == history.retained.commands(final=True) == []
    assert history.totals_of(old.bot.author, final=True) == (0, 0, 0, 0)
    assert not any(market.final_trade_count for market in old.replica._markets)
    assert not any(update.final for update in old.updates)


def test_order_keeps_its_priority_through_many_segments(old):
    first, second = old.write(old.owner, sell(200)), old.write(old.bot, sell(200))
    old.trade(10)
    old.write(TestAuthor(3), buy(200, 2))
    makers = [trade.maker[1:3] for trade in old.replica.queries.trades("AAA", 2)]
    assert makers == [(first.author, first.seq), (second.author, second.seq)]


@pytest.mark.parametrize(
    ("seq", "reason"), [(0, "already-filled"), (1, "already-cancelled"), (2, "unknown-order")]
)
def test_cancel_of_a_packed_order_is_rejected_for_the_right_reason(old, seq, reason):
    old.write(old.owner, sell(100))
    old.write(old.owner, sell(200))
    old.trade(5)
    old.write(old.owner, Cancellation(0, 1, 0))
    old.trade(5)
    old.write(old.owner, Cancellation(0, seq, 0))
    assert old.history.retained.outcome((old.owner.author, 3, 0)).reason == reason
    old.check()


def test_slightly_late_order_is_applied_in_place(old, counts):
    old.receive(TestAuthor(3).write(buy(100), hlc=at(old.elapsed_ms - 1)))
    assert not old.replica.has_pending_work and not counts["swaps"]
    old.check()


def large_book_that_is_being_packed():
    """Return a replica whose next segment needs several steps, after the first of them."""
    with tiny_windows(per_resting=3, in_place=2, step=1):
        old = OldReplica()
    old.write(old.owner, *[sell(200)] * 20, *[sell(201)] * 20)
    old.step_to_swap()
    for number in range(200):
        old.write(old.bot, sell(100) if number % 2 else buy(100), client_id=1 + number)
        if old.history.packed_key > old.history.segments.last_key:
            return old
    pytest.fail("no packing has taken more than one step")


@pytest.mark.long
def test_orders_that_trade_while_a_segment_is_packed_still_rest_in_it():
    old = large_book_that_is_being_packed()
    count, steps = len(old.history.segments.all), 0
    while len(old.history.segments.all) == count:
        old.write(old.bot, buy(200))
        steps += 1
    segment = old.history.segments.all[-1]
    calls = [command for _, _, command in segment.rows() if command.call_id]
    assert steps > 2 and len(segment.call_hashes()) == len(calls) > 0
    old.trade(1)
    list(old.packer.verify())
    assert old.replica.rebuilt_count == 0
    old.check()


@pytest.mark.long
def test_late_order_rolls_back_no_command_that_is_being_packed(counts):
    old = large_book_that_is_being_packed()
    old.packer.windows = TINY._replace(in_place=99)  # room to apply the order in place
    counts.clear()
    old.receive(TestAuthor(3).write(buy(200), hlc=old.history.packed_key[0] - 1))
    old.step_to_swap()
    old.trade(10)
    assert (counts["swaps"], old.replica.rebuilt_count) == (1, 0)
    old.check()
