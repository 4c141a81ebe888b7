"""Packing moves old commands out of the live engine, and changes no result."""

import pytest
from reference.authors import TestAuthor, at, buy, sell
from support.old_replicas import OldReplica
from support.tiny_windows import TINY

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
    assert old.replica.final_trade_count() == 0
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
